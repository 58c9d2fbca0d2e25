/** The types of the API that lists, adds and removes peers. Any peer can serve it. */

import type { PeerProcess } from "../../run/peer-ownership-interface.ts";
import type { MemberId, Role } from "../raft/types.ts";

/** The current load of a process. It is sent with heartbeats and never written to the Raft log. */
export interface PeerLoad {
  readonly active: number;
  readonly slots: number;
  readonly queued: number;
}

export interface PeerMember {
  readonly id: MemberId;
  /** `HOST:PORT`, as in the list of peers. */
  readonly address: string;
  /** A `learner` receives the log but cannot vote yet. A `leaving` member is being removed. */
  readonly role: "leader" | "voter" | "learner" | "leaving";
  /** Undefined if the member has no registered process that accepts runs. */
  readonly process?: PeerProcess;
  /** Undefined if the member has not reported recently. */
  readonly load?: PeerLoad;
  /** Replication lag in log entries. Set only when the leader serves the request. */
  readonly behind?: number;
}

export interface RemoveOptions {
  /** Removes the peer even if only two voters would remain. Defaults to false. */
  readonly force?: boolean;
}

/** Lists and changes the members of a peer cluster. Members are identified by the address that `members` returns. */
export interface PeersApi {
  members(signal?: AbortSignal): Promise<readonly PeerMember[]>;
  /**
   * Adds a peer, which may be started before or after this call. It becomes a voter once it has caught up.
   *
   * @throws `AlreadyExists` if a member has that address.
   */
  add(address: string, signal?: AbortSignal): Promise<void>;
  /**
   * Removes a peer from the cluster.
   *
   * @throws `NotFound` for an unknown address; `FailedPrecondition` if the rest would lose quorum, or if removing a
   * live peer would leave two voters; `Unavailable` if a peer is asked to remove itself.
   */
  remove(address: string, options?: RemoveOptions, signal?: AbortSignal): Promise<void>;
  /**
   * Transfers leadership to a peer.
   *
   * @throws `FailedPrecondition` if the peer is not a voter; `Unavailable` if it does not take over in time.
   */
  transfer(address: string, signal?: AbortSignal): Promise<void>;
}

/** This member's local view of the cluster, which may be stale. */
export interface PeerStatus {
  readonly id: MemberId;
  readonly role: Role;
  /** The leader's address, or undefined if no leader is known. */
  readonly leader: string | undefined;
  readonly term: number;
  readonly commit: number;
  readonly applied: number;
  /** The number of unfinished runs in the replicated state. */
  readonly runs: number;
  /** Why consensus is unavailable on this peer, as reported by `/readyz`. Undefined when healthy. */
  readonly problem: string | undefined;
}
