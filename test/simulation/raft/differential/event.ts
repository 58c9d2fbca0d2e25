import type { ConfChange, ConfState, MemberId } from "../../../../src/cluster/raft/types.ts";

/** The options shared by all members in a history. */
export interface Setting {
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  readonly preVote: boolean;
  readonly checkQuorum: boolean;
  readonly inflightMax: number;
  readonly messageBytesMax: number;
  readonly committedBytesMax: number;
  readonly uncommittedBytesMax: number;
}

/** The snapshot that founding members start from. Later members start empty. */
export interface InitialSnapshot {
  readonly index: number;
  readonly term: number;
  readonly conf: ConfState;
}

/**
 * An event at member `id`, applied to both our core and the oracle. Messages are identified by sender and a zero-based
 * sequence number per pair of members, so that each side delivers its own copy.
 */
export type Event = {
  readonly id: MemberId;
  /** A number in [0, 1) that determines the election timeout if this event resets it. */
  readonly timeoutJitter: number;
} & EventAction;

export type EventAction =
  | { readonly op: "start"; readonly setting: Setting; readonly bootstrap?: InitialSnapshot }
  /** Discards everything that was not stored, including unsent messages. */
  | { readonly op: "restart" }
  /** Stores, sends and applies all pending work. Other events only change the member's in-memory state. */
  | { readonly op: "drain" }
  | { readonly op: "tick" | "campaign" }
  | { readonly op: "deliver"; readonly from: MemberId; readonly number: number }
  /** Read responses are numbered separately, because the two sides may confirm them in different heartbeat rounds. */
  | { readonly op: "deliver-read"; readonly from: MemberId; readonly number: number }
  | { readonly op: "propose"; readonly data: string }
  | { readonly op: "propose-change"; readonly change: ConfChange }
  | { readonly op: "read-index"; readonly context: string }
  | { readonly op: "transfer" | "unreachable"; readonly target: MemberId }
  | { readonly op: "snapshot-sent"; readonly target: MemberId; readonly arrived: boolean }
  | { readonly op: "compact"; readonly index: number };
