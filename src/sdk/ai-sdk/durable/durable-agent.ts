/**
 * The types of a durable agent, which are derived from the agent that it wraps. No public type may import "ai": the package is
 * optional, and its declarations do not compile under `exactOptionalPropertyTypes` without `skipLibCheck`.
 */
import type { CallIdOptions } from "../../../engine/graph/nodes/node-context.ts";
import type { CompiledGraph } from "../../state-graph/compiled-graph.ts";
import type { InvokeConfig } from "../../state-graph/config/invoke-config.ts";
import type { DurableChannels } from "./agent-state.ts";
import type { Fields } from "./fields.ts";

/** The options of a call's run. Without a `threadId`, the call gets a new thread. `timeout` and `abortSignal` are the SDK's. */
export type DurableRunOptions = Pick<
  InvokeConfig,
  | "threadId"
  | "runId"
  | "caller"
  | "user"
  | "tenant"
  | "memoryScope"
  | "correlationId"
  | "trace"
  | "residency"
  | "context"
  | "key"
  | "priority"
  | "metadata"
  | "budget"
  | "chainLimits"
  | "maxAttempts"
  | "whenBusy"
>;

/** Names the user of a durable agent's calls. */
export interface DurableUserOption<Options = never> {
  /**
   * Returns the user of a call that has no `user`, from its `options`. The AI SDK's route helpers, such as
   * `createAgentUIStreamResponse`, pass nothing else. Private memories, erasure and exports need the user.
   */
  user?(options: Options): string | undefined | PromiseLike<string | undefined>;
}

/** The type of an agent's call options. */
export type CallOptionsOf<Agent> = Agent extends { generate(call: infer Call): unknown }
  ? Call extends { options?: infer Options }
    ? Options
    : never
  : never;

/** The shape of the AI SDK's `Agent` interface. */
export interface AgentShape<Call = never, Result = unknown> {
  readonly version: "agent-v1";
  readonly id: string | undefined;
  readonly tools: object;
  generate(options: Call): PromiseLike<Result>;
  stream(options: Call): PromiseLike<Result>;
}

/** An AI SDK `Agent` whose calls are durable runs. `Source` is the type of the plain agent. */
export interface DurableAgent<Source extends AgentShape = AgentShape<Fields, Fields>> {
  readonly version: "agent-v1";
  readonly id: string | undefined;
  readonly tools: Source["tools"];
  readonly name: string;
  /** The underlying graph. Use it to read a thread's state, send signals and answer interrupts. */
  readonly graph: CompiledGraph<DurableChannels>;
  /** Appends the prompt to the thread, and runs the agent until it ends or needs an approval. `id` identifies a call inside another run. */
  generate(
    options: Parameters<Source["generate"]>[0] & DurableRunOptions & CallIdOptions,
  ): Promise<Awaited<ReturnType<Source["generate"]>>>;
  /** Like `generate`, but streams. The run continues whether or not the stream is read. */
  stream(
    options: Parameters<Source["stream"]>[0] & DurableRunOptions & CallIdOptions,
  ): Promise<Awaited<ReturnType<Source["stream"]>>>;
}
