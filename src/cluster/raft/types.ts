/**
 * Types of the Raft core. Names follow etcd's Raft library where possible. Throughout this folder, "paper" means Ongaro
 * and Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended Version)", and "dissertation" means
 * Ongaro, "Consensus: Bridging Theory and Practice".
 */

/** A positive safe integer that is never reused for another member (dissertation §4.1). */
export type MemberId = number;

/** The placeholder ID for "no vote" and "no leader". */
export const none: MemberId = 0;

interface EntryPosition {
  readonly term: number;
  readonly index: number;
}

/** A log entry. `data` is opaque to Raft; empty data marks the no-op entry of a new leader. */
export type Entry = EntryPosition &
  (
    | { readonly type: "normal"; readonly data: Uint8Array }
    | { readonly type: "conf-change"; readonly change: ConfChange }
  );

/**
 * State that must be durable before the messages of the same `Ready` are sent. Write term and vote atomically (paper
 * §5.1, figure 2).
 */
export interface HardState {
  readonly term: number;
  readonly vote: MemberId;
  /** The commit index. After a restart it may be too low, but never too high. */
  readonly commit: number;
}

/**
 * The cluster membership. With `outgoing` voters it is a joint configuration, which needs a majority of both sets
 * (dissertation §4.3).
 */
export interface ConfState {
  readonly voters: readonly MemberId[];
  readonly outgoing: readonly MemberId[];
  /** Members that receive the log but do not count toward a quorum (dissertation §4.2.1). */
  readonly learners: readonly MemberId[];
  /** Outgoing voters that become learners when the joint configuration ends. */
  readonly learnersNext: readonly MemberId[];
  /** Whether the leader ends the joint configuration automatically. */
  readonly autoLeave: boolean;
}

/** A change to one member within a membership change. */
export interface ConfChangeStep {
  readonly type: "add-voter" | "add-learner" | "remove";
  readonly id: MemberId;
}

/**
 * A membership change. `auto` applies a single step directly, and treats several as `joint-implicit`: a joint
 * configuration that ends automatically. End a `joint-explicit` one by proposing a change without steps.
 */
export interface ConfChange {
  readonly transition: "auto" | "joint-implicit" | "joint-explicit";
  readonly steps: readonly ConfChangeStep[];
  /** Opaque data for the driver, such as the new member's address. */
  readonly context?: Uint8Array;
}

/** The application state and membership as of log entry `index` (dissertation §5.1). */
export interface Snapshot {
  readonly index: number;
  readonly term: number;
  readonly conf: ConfState;
  readonly data: Uint8Array;
}

interface MessageHeader {
  readonly from: MemberId;
  readonly to: MemberId;
  /** The sender's term. For a pre-vote, the term in which the sender would campaign. */
  readonly term: number;
}

/**
 * The sender's commit position, which a receiver with the same entry adopts. Without it, removed members with longer
 * logs could forever deny votes to a candidate that does not know of their removal.
 */
interface Committed {
  readonly commit: number;
  readonly commitTerm: number;
}

/** A message between Raft members. */
export type Message = MessageHeader &
  (
    | {
        readonly type: "append";
        /**
         * The index of the entry before `entries`. The receiver rejects the append unless it has that entry (paper
         * §5.3).
         */
        readonly prevIndex: number;
        readonly prevTerm: number;
        readonly entries: readonly Entry[];
        readonly commit: number;
      }
    | {
        readonly type: "append-response";
        /** On success, the last matching index. On rejection, the `prevIndex` that did not match. */
        readonly index: number;
        /**
         * The last position at which the logs may match, so that the leader need not probe every index (paper §5.3).
         */
        readonly reject?: { readonly hintIndex: number; readonly hintTerm: number };
      }
    | (Committed & {
        readonly type: "vote" | "pre-vote";
        readonly lastIndex: number;
        readonly lastTerm: number;
        /**
         * True during a leadership transfer, when members vote even though the leader is active (dissertation §4.2.3).
         */
        readonly transfer: boolean;
      })
    | (Committed & { readonly type: "vote-response" | "pre-vote-response"; readonly granted: boolean })
    | { readonly type: "heartbeat"; readonly commit: number; readonly context?: string }
    | { readonly type: "heartbeat-response"; readonly context?: string }
    | { readonly type: "snapshot"; readonly snapshot: Snapshot }
    /** Proposals that a follower forwards to the leader. */
    | { readonly type: "propose"; readonly entries: readonly Proposal[] }
    | { readonly type: "read-index"; readonly context: string }
    | { readonly type: "read-index-response"; readonly index: number; readonly context: string }
    | { readonly type: "transfer-leader"; readonly target: MemberId }
    | { readonly type: "timeout-now" }
  );

/** A proposed log entry, before the leader assigns its index and term. */
export type Proposal =
  | { readonly type: "normal"; readonly data: Uint8Array }
  | { readonly type: "conf-change"; readonly change: ConfChange };

/** A member's current role in the Raft protocol. */
export type Role = "follower" | "pre-candidate" | "candidate" | "leader";

/** Volatile member state, which does not need to be persisted. */
export interface SoftState {
  readonly leader: MemberId;
  readonly role: Role;
}

/** A read may be answered once everything up to `index` is applied (dissertation §6.4). */
export interface ReadState {
  readonly context: string;
  readonly index: number;
}

/**
 * Pending work for the driver, in this order: store `snapshot`, `entries` and `hardState` (with fsync if `mustSync`);
 * send `messages`; apply `snapshot` and `committed`; call `advance`. Absent fields have not changed.
 */
export interface Ready {
  readonly softState?: SoftState;
  readonly hardState?: HardState;
  readonly readStates: readonly ReadState[];
  /** Entries to store. They replace any stored entries from `entries[0].index` onward. */
  readonly entries: readonly Entry[];
  readonly snapshot?: Snapshot;
  /** Entries to apply. Pass each `conf-change` to `RaftNode.applyConfChange`. */
  readonly committed: readonly Entry[];
  readonly messages: readonly Message[];
  readonly mustSync: boolean;
}

/**
 * Synchronous read access to the stored log, usually a `MemoryLog` that mirrors the disk. Methods throw `NotFound` for
 * an index that is compacted or beyond the end.
 *
 * All initial members start from the same snapshot, at index 1 and term 1, which holds their membership. Later members
 * start empty and receive a snapshot from the leader.
 */
export interface LogStorage {
  initialState(): { readonly hardState: HardState; readonly conf: ConfState };
  firstIndex(): number;
  lastIndex(): number;
  /** Returns an entry's term. It must also work for `firstIndex() - 1`, the last compacted entry. */
  term(index: number): number;
  /** Returns the entries in `[low, high)` that fit in `maxBytes`, and always at least one. */
  entries(low: number, high: number, maxBytes: number): readonly Entry[];
  /** Returns the latest snapshot, or undefined if none is ready, in which case Raft asks again later. */
  snapshot(): Snapshot | undefined;
}

/** The configuration of one Raft member. */
export interface RaftOptions {
  /** This member's ID. */
  readonly id: MemberId;
  /** Reads this member's stored log. */
  readonly storage: LogStorage;
  /** Ticks without leader contact before an election. The actual timeout is random in [n, 2n) (paper §5.2). */
  readonly electionTicks: number;
  /** Ticks between the leader's heartbeats. Must be less than `electionTicks`. */
  readonly heartbeatTicks: number;
  /** Returns a random integer in [0, below). */
  readonly random: (below: number) => number;
  /**
   * The last index already applied at startup; `initialState().conf` must be the membership at that index. Defaults to
   * the snapshot's index.
   */
  readonly applied?: number;
  /** Checks that an election can be won before raising the term (dissertation §9.6). Defaults to true. */
  readonly preVote?: boolean;
  /**
   * Makes a leader step down after an election timeout without contact with a majority (dissertation §6.2). Defaults to
   * true.
   */
  readonly checkQuorum?: boolean;
  /** The size limit of the entries in one message. A larger entry is sent alone. Defaults to 1 MiB. */
  readonly messageBytesMax?: number;
  /** The size limit of `committed` in one `Ready`. Defaults to 8 MiB. */
  readonly committedBytesMax?: number;
  /** The size limit of uncommitted proposals, above which the leader rejects new ones. Defaults to 16 MiB. */
  readonly uncommittedBytesMax?: number;
  /** The limit on unacknowledged append messages per follower (dissertation §10.2.1). Defaults to 256. */
  readonly inflightMax?: number;
  /** The size limit of those unacknowledged messages. Defaults to 16 MiB. */
  readonly inflightBytesMax?: number;
}

/** Why a proposal was rejected. A rejected proposal is not in any log, so it is safe to retry. */
export type Refusal = "no-leader" | "transferring" | "too-much" | "not-a-member" | "change-pending";

/** The leader's view of replication to one member. */
export interface Progress {
  readonly id: MemberId;
  /** The highest index known to be stored on the member. `next` is the next index to send. */
  readonly match: number;
  readonly next: number;
  readonly state: "probe" | "replicate" | "snapshot";
  readonly recentlyActive: boolean;
  readonly learner: boolean;
}

/** A snapshot of a member's state, for monitoring. */
export interface Status extends HardState, SoftState {
  readonly id: MemberId;
  readonly applied: number;
  readonly lastIndex: number;
  readonly conf: ConfState;
  /** The target of the leadership transfer in progress, or 0 if there is none. */
  readonly transferee: MemberId;
  /** The replication progress of each member. Empty unless this member is the leader. */
  readonly progress: readonly Progress[];
}
