import type { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import type { Saver } from "../../../src/mod.ts";

/** Where agentmatic stores runs, and the workers that execute them, if there are any. */
export interface Binding {
  readonly checkpointer: Saver;
  readonly cluster?: ClusterConfig;
}

export type ChatInput = { messages: { role: "user" | "assistant"; content: string }[] };

export const chainLength = 10;
/** Long enough for every system to take the run out of memory. */
export const pauseMs = 3_000;

export type WorkflowName = "sequence" | "fan-out" | "rounds";

/** Runs that sleep or wait for a signal once. */
export interface PausingRuns {
  start(kind: string, id: string): Promise<unknown>;
  signal(id: string): Promise<unknown>;
  countFinished(): number;
}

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
  readonly pauses?: PausingRuns;
}
