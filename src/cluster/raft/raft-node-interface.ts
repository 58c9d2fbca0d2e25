/** The interface between the Raft core and its driver. All methods are synchronous and perform no I/O. */
import type { ConfChange, ConfState, MemberId, Message, Ready, Refusal, Status } from "./types.ts";

/** One Raft member as a pure state machine. The caller provides ticks, storage and transport. */
export interface RaftMachine {
  /** Advances the logical clock by one tick. The driver chooses the tick length. */
  tick(): void;
  /** Starts an election immediately. */
  campaign(): void;
  /**
   * Processes a message from another member. Stale messages and unknown senders are handled safely.
   *
   * @throws `InvalidArgument` if the message is malformed; `DataLoss` if this member has lost or changed committed
   * entries, in which case it must stop.
   */
  step(message: Message): void;
  /**
   * Proposes an entry. Returns undefined if it was appended or forwarded to the leader. It may still be lost, and a
   * retry may duplicate it.
   */
  propose(data: Uint8Array): Refusal | undefined;
  /**
   * Proposes a membership change. Only one can be in progress at a time.
   *
   * @throws `InvalidArgument` for an invalid member ID or a change that would leave no voters.
   */
  proposeConfChange(change: ConfChange): Refusal | undefined;
  /** Must be called for every committed `conf-change` entry. To skip a change, pass one without steps. */
  applyConfChange(change: ConfChange): ConfState;
  hasReady(): boolean;
  /**
   * Returns the pending work for the driver.
   *
   * @throws `FailedPrecondition` if `advance` was not called for the previous `Ready`.
   */
  ready(): Ready;
  /** Reports that the last `Ready` has been fully processed. */
  advance(): void;
  /**
   * Requests a linearizable read. Returns undefined if accepted; a later `Ready` then has a `ReadState` with this
   * context.
   */
  readIndex(context: string): Refusal | undefined;
  /** Asks the leader to hand over to a voter. The attempt is abandoned after an election timeout. */
  transferLeadership(to: MemberId): void;
  /** Reports that the last message to a member was not delivered. */
  reportUnreachable(id: MemberId): void;
  /** Reports whether a snapshot was delivered. Replication to that member is paused until then. */
  reportSnapshot(id: MemberId, arrived: boolean): void;
  /**
   * Reports that the connection to the leader was lost. Followers then campaign in turn without waiting for the
   * election timeout. With pre-vote, this cannot disrupt a live leader.
   */
  leaderLost(): void;
  /**
   * Makes a leader a follower. Use it when the driver detects a lost quorum, which `checkQuorum` can take twice as long
   * to do.
   */
  stepDown(): void;
  status(): Status;
}
