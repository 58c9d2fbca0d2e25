/** The mutable state of a Raft member and the transitions that all roles share. */
import type { RaftLog } from "./log/raft-log.ts";
import { membersOf } from "./membership-change.ts";
import { PendingReads } from "./reads/pending-reads.ts";
import { InflightWindow } from "./replication/inflight-window.ts";
import { ReplicaProgress } from "./replication/replica-progress.ts";
import type { RaftSettings } from "./settings.ts";
import { type ConfState, type MemberId, type Message, none, type ReadState, type Role } from "./types.ts";

/** Messages beyond this limit are dropped until the next `ready()`, so that a stalled disk cannot exhaust memory. */
const maxOutboxMessages = 65_536;

export type VoteRequest = Message & { readonly type: "vote" | "pre-vote" };
type Contents<M> = M extends Message ? Omit<M, "from" | "to" | "term"> : never;

export class RaftState {
  readonly settings: RaftSettings;
  readonly log: RaftLog;
  term: number;
  vote: MemberId;
  role: Role = "follower";
  leader: MemberId = none;
  conf: ConfState;
  /** The replication progress of every member, ordered by ID. */
  replicas: ReadonlyMap<MemberId, ReplicaProgress> = new Map();
  others: readonly ReplicaProgress[] = [];
  readonly votes: Map<MemberId, boolean> = new Map();
  /** The last pre-vote request that was ignored because the leader still seemed alive. */
  deferredPreVote: VoteRequest | undefined;
  readonly reads: PendingReads = new PendingReads();
  outbox: Message[] = [];
  readStates: ReadState[] = [];

  /** Ticks since the last leader contact or granted vote. On a leader, ticks since the last quorum check. */
  electionElapsed = 0;
  heartbeatElapsed = 0;
  electionTimeout = 0;
  /** True while this member uses the short election timeout set by `handleLeaderLost`. */
  isFailingOver = false;

  /** The target of the leadership transfer in progress. */
  transferee: MemberId = none;
  /** No membership change may be proposed until this index has been applied (dissertation §4.1). */
  pendingChangeIndex = 0;
  uncommittedBytes = 0;
  /** The size of the proposals forwarded to the leader since the last `ready()`. */
  forwardedBytes = 0;

  constructor(settings: RaftSettings, log: RaftLog, term: number, vote: MemberId, conf: ConfState) {
    this.settings = settings;
    this.log = log;
    this.term = term;
    this.vote = vote;
    this.conf = conf;
    this.configure(conf);
    this.becomeFollower(term, none);
  }

  get id(): MemberId {
    return this.settings.id;
  }

  get isVoter(): boolean {
    return this.conf.voters.includes(this.id) || this.conf.outgoing.includes(this.id);
  }

  /** Queues a message. `term` differs from the current term only for pre-votes. */
  send(to: MemberId, contents: Contents<Message>, term: number = this.term): void {
    if (this.outbox.length < maxOutboxMessages) this.outbox.push({ ...contents, from: this.id, to, term } as Message);
  }

  becomeFollower(term: number, leader: MemberId): void {
    this.reset(term, "follower");
    this.leader = leader;
  }

  /** Enters a role and clears all work in progress. A new term also clears the vote (paper §5.1). */
  reset(term: number, role: Role): void {
    if (this.term !== term) this.vote = none;
    this.term = term;
    this.role = role;
    this.leader = none;
    this.electionElapsed = 0;
    this.heartbeatElapsed = 0;
    this.randomizeElectionTimeout();
    this.votes.clear();
    this.deferredPreVote = undefined;
    this.reads.clear();
    this.transferee = none;
    this.pendingChangeIndex = 0;
    this.uncommittedBytes = 0;
    for (const replica of this.replicas.values()) replica.reset(this.log.lastIndex + 1);
  }

  /** Picks a new random election timeout, so that split votes do not repeat (paper §5.2). */
  randomizeElectionTimeout(): void {
    const { electionTicks, random } = this.settings;
    this.electionTimeout = electionTicks + random(electionTicks);
    this.isFailingOver = false;
  }

  /** Sets the configuration, keeping the progress of members that remain. */
  configure(conf: ConfState): void {
    const { inflightMax, inflightBytesMax } = this.settings;
    const next = Math.max(this.log.lastIndex, 1);
    const replicas = new Map<MemberId, ReplicaProgress>();
    for (const id of membersOf(conf)) {
      const learner = conf.learners.includes(id);
      const replica =
        this.replicas.get(id) ??
        new ReplicaProgress(id, next, learner, new InflightWindow(inflightMax, inflightBytesMax));
      replica.learner = learner;
      replicas.set(id, replica);
    }
    this.conf = conf;
    this.replicas = replicas;
    this.others = [...replicas.values()].filter(({ id }) => id !== this.id);
  }
}
