/** The state of a durable agent's graph. */

import type { Channel, StateOf } from "../../../engine/graph/state/channels.ts";
import type { AgentChannels } from "../../agent/react-agent.ts";
import type { Fields } from "./fields.ts";

/** The stored parameters of a `generate` or `stream` call. */
export interface CallRequest {
  readonly mode: "generate" | "stream";
  /** The SDK's `prompt` or `messages`, `options` and `timeout`, in stored form. */
  readonly parameters: unknown;
  /** Absent if nobody waits for the call's events. */
  readonly caller?: { readonly id: string; readonly callbacks: readonly string[] };
}

/** What a call has committed so far. Any process can bring the SDK's loop to the same point with it. */
export interface CallProgress {
  readonly request: CallRequest;
  readonly seed: string;
  /** How many messages the thread had before the call. */
  readonly historyLength: number;
  /** How many messages it has after the latest step. Any more were added by steering. */
  readonly threadLength: number;
  /** How many of the call's response messages the thread has. */
  readonly responseLength: number;
  readonly nextStep: number;
  readonly outcomes: Fields;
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

/** Each of the added channels lasts for one superstep, so new input always starts a new call. */
export type DurableChannels = Omit<AgentChannels, "output"> & {
  readonly call: Channel<CallRequest | undefined>;
  readonly progress: Channel<CallProgress | null | undefined>;
  readonly openCalls: Channel<readonly OpenCall[] | undefined>;
  /** The `CallResult` in stored form. */
  readonly result: Channel<unknown>;
};

export type DurableState = StateOf<DurableChannels>;
