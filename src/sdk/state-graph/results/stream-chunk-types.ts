/** The types of what `stream` yields, by stream mode. */

import type { ChannelSpec, StateOf, UpdateFor } from "../../../engine/graph/state/channels.ts";
import type { ErrorValue } from "../../../errors.ts";
import type { MessageChunk } from "../../../run/events/message-chunk-type.ts";
import type { NoticeKind } from "../../../run/events/run-event.ts";
import type { OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { StateSnapshot } from "./state-snapshot.ts";
import type { StreamConfig, StreamMode } from "./stream-chunks.ts";

export type StreamModes = StreamMode | readonly StreamMode[];

/** Stream options from which the chunk type is inferred. */
export interface TypedStreamConfig<Mode extends StreamModes, Subgraphs extends boolean> extends StreamConfig {
  streamMode?: Mode;
  subgraphs?: Subgraphs;
}

/** The last `updates` and `values` chunks of an interrupted run have only this field. */
interface Interrupted {
  readonly __interrupt__?: readonly OpenInterrupt[];
}

/** Where a token came from, along with what the node passed to `ctx.streamMessage`. */
export interface MessageMetadata {
  readonly graph: string;
  readonly node: string;
  readonly step: number;
  readonly taskId: string;
  readonly ns: string;
  readonly [key: string]: unknown;
}

/** An uninhabited tuple type. Adding it to a union lets casts such as `chunk as [Token]` compile. */
interface Castable extends Array<never> {
  0: never;
  1: never;
  length: never;
}

/** A task has started (with `input`) or ended (with `result` and `error`). */
export interface TaskChunk {
  readonly id: string;
  readonly name: string;
  readonly step: number;
  readonly interrupts: readonly OpenInterrupt[];
  readonly input?: unknown;
  readonly result?: Readonly<Record<string, unknown>>;
  readonly error?: ErrorValue | null;
}

type CheckpointChunk<S extends ChannelSpec> = Pick<
  StateSnapshot<S>,
  "config" | "parentConfig" | "values" | "metadata" | "next" | "tasks"
>;

/** The data of each stream mode. The chunks of subgraphs are typed like those of the root graph. */
export interface StreamData<S extends ChannelSpec, Output = StateOf<S>, Update = UpdateFor<S>> {
  values: Output & Interrupted;
  updates: Record<string, Update> & Interrupted;
  /** Agents stream `MessageChunk`s, and other graphs whatever their nodes pass to `ctx.streamMessage`. */
  messages:
    | Castable
    | [chunk: S extends { messages: unknown; usage: unknown } ? MessageChunk : unknown, metadata: MessageMetadata];
  custom: unknown;
  tasks: TaskChunk;
  checkpoints: CheckpointChunk<S>;
  debug: { readonly step: number; readonly timestamp: string } & (
    | { readonly type: "checkpoint"; readonly payload: CheckpointChunk<S> }
    | { readonly type: "task" | "task_result"; readonly payload: TaskChunk }
  );
  retract: { readonly attempt: number; readonly after?: number };
  gap: { readonly attempt: number };
}

type Label = StreamMode | NoticeKind;
type Labelled<Data extends Record<Label, unknown>, Mode extends Label> = {
  [M in Mode]: [mode: M, data: Data[M]];
}[Mode];

/** A single mode yields its data and a list yields `[mode, data]`. With `subgraphs`, the graph's path comes first. */
export type StreamChunk<
  Data extends Record<Label, unknown>,
  Mode extends StreamModes,
  Subgraphs extends boolean = false,
> = Mode extends readonly StreamMode[]
  ? [...(Subgraphs extends true ? [path: string[]] : []), ...Labelled<Data, Mode[number] | NoticeKind>]
  : Subgraphs extends true
    ? [path: string[], data: Data[Mode & StreamMode]]
    : Data[Mode & StreamMode];
