import type { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import type { Saver } from "../../../src/mod.ts";
import type { JobClient } from "./jobs.ts";

/** Where agentmatic stores runs, and the workers that execute them, if there are any. */
export interface Binding {
  readonly checkpointer: Saver;
  readonly cluster?: ClusterConfig;
}

export type ChatInput = { messages: { role: "user" | "assistant"; content: string }[] };

export const chainLength = 10;

export type WorkflowName = "sequence" | "fan-out" | "rounds";

/** What the application process does with a system under test. */
export interface Backend {
  /** Runs one chat turn and yields the answer's text. */
  chat?(threadId: string, input: ChatInput): AsyncIterable<string>;
  /** Answers a request of `useChat`. */
  fetch?(request: Request): Promise<Response>;
  readState?(threadId: string): Promise<unknown>;
  /** Runs a chain of `chainLength` increments on a new thread, and returns the count. */
  runChain?(): Promise<number>;
  /** Runs a workflow with this many tasks or rounds, and returns the bytes that it read from the store. */
  runWorkflow?(name: WorkflowName, size: number): Promise<number>;
  readonly jobs?: JobClient;
  /** `run` does the work that `prepare` has set up, and returns the number of operations. */
  readonly features?: { prepare(name: string, size: number): Promise<void>; run(): Promise<number> };
}
