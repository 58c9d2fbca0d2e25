/** The state of a durable agent's graph. */

import type { Channel, StateOf } from "../../../engine/graph/state/channels.ts";
import type { AgentChannels } from "../../agent/react-agent.ts";
import type { Fields } from "./fields.ts";

/** The stored parameters of a `generate` or `stream` call. */
export interface CallRequest {
  readonly mode: "generate" | "stream";
  /** The SDK's `prompt` or `messages`, and `timeout`, in stored form. A subgraph or release 0.4 has the `options` here too. */
  readonly parameters: unknown;
  /** Where the run's context has the call's options: under `callOptionsKey`, or under `options`, as a chat passes them. */
  readonly optionsIn?: "call" | "context";
  /** The run whose context that is. The call's first step sets it. */
  readonly optionsRunId?: string;
  /** Set if this continues a `generate` or `stream` call, after an approval. */
  readonly followsCaller?: true;
  /** The thread as its caller names it, if the call had no `threadId`. See `approval-ids.ts`. */
  readonly approvalThreadId?: string;
  /** Set if the SDK gets the whole history that the caller brought. Most of it is on the thread, and is not stored twice. */
  readonly history?: HistoryShape;
  /** Absent if no caller waits for the call's events. */
  readonly caller?: {
    readonly id: string;
    readonly callbacks: readonly string[];
  };
}

/** How a call's messages differ from their form on the thread. */
export interface HistoryShape {
  readonly parameter: "prompt" | "messages";
  readonly length: number;
  /** By position, `"text"` for a message whose content was a string, or else the whole message in stored form. */
  readonly differences: Fields;
}

/** What one superstep adds to a call. With all of them, any process can bring the SDK's loop to the same point. */
export interface StepRecord extends RecordedPart {
  /** Only the first record has it. */
  readonly request?: CallRequest;
  /** The outcomes by key, after `shareRepeats`. */
  readonly outcomes: unknown;
}

/** How far a call has come. */
export interface CallProgress {
  readonly seed: string;
  /** How many messages the thread had before the call. */
  readonly historyLength: number;
  /** How many messages it has after the latest step. Any more were added by steering. */
  readonly threadLength: number;
  /** How many of the call's response messages the thread has. */
  readonly responseLength: number;
  readonly nextStep: number;
  /** Absent before release 0.9. */
  readonly result?: ResultProgress;
  /** Release 0.4 wrote these two at every step, and no `stepRecords`. */
  readonly request?: CallRequest;
  readonly outcomes?: Fields;
}

/** A tool call that has ended the SDK's loop, because it needs an approval or a result from the application. */
export interface OpenCall {
  readonly toolCallId: string;
  readonly toolName: string;
  readonly input: unknown;
  readonly approvalId?: string;
  readonly providerExecuted?: boolean;
  /** The call to the agent that continues after the answers. */
  readonly next: CallRequest;
}

/** Except for `stepRecords`, the added channels last for one superstep, so new input always starts a new call. */
export type DurableChannels = Omit<AgentChannels, "output"> & {
  readonly call: Channel<CallRequest | undefined>;
  readonly progress: Channel<CallProgress | null | undefined>;
  /** A list, so that a checkpoint stores only its new record. It is valid only with `progress`, or with a `result` in parts. */
  readonly stepRecords: Channel<readonly StepRecord[] | undefined, readonly StepRecord[]>;
  readonly openCalls: Channel<readonly OpenCall[] | undefined>;
  /** The `CallResult` in stored form. See `result-parts.ts`. */
  readonly result: Channel<unknown>;
};

export type DurableState = StateOf<DurableChannels>;

/** How much of a call's result its records hold. */
export interface ResultProgress {
  /** The approximate length of all outcomes. */
  readonly chars: number;
  readonly parts: number;
  readonly steps: number;
  readonly responseMessages: number;
}

/** The fields of a `StepRecord` that hold a part. */
export interface RecordedPart {
  readonly outcomes: unknown;
  /** Present if `outcomes` has a part under `resultPartKey`. It counts the call's parts from 0. */
  readonly partNumber?: number;
}
