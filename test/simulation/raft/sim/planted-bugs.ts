/**
 * Source patches for bugs that other Raft implementations have had, or that this one could have. The simulation must
 * detect each.
 */
import type { Rule } from "../../cluster/planted-bugs.ts";

const driver = "test/simulation/raft/sim/member.ts";

export const plantedBugs: readonly Rule[] = [
  {
    name: "forgotten vote",
    invariant: "a vote is stored before it is sent",
    seed: 39,
    changes: [
      {
        file: driver,
        from: "this.disk.write({ hardState: ready.hardState });",
        to: "this.disk.write({ hardState: { ...ready.hardState, vote: 0 } });",
      },
    ],
  },
  {
    name: "forgotten term",
    invariant: "a term is stored before it is used",
    seed: 24,
    changes: [
      {
        file: driver,
        from: "this.disk.write({ hardState: ready.hardState });",
        to: "this.disk.write({ hardState: { ...ready.hardState, term: 1 } });",
      },
    ],
  },
  {
    name: "send before sync",
    invariant: "the disk syncs before a message is sent",
    seed: 1,
    changes: [
      { file: driver, from: "ready.mustSync ? this.#syncMs() : 0", to: "0" },
      {
        file: driver,
        from: "if (ready.mustSync) this.disk.sync();",
        to: "if (ready.mustSync) this.#context.sim.after(20, () => this.disk.sync());",
      },
    ],
  },
  {
    name: "snapshot without membership",
    invariant: "a snapshot records the membership at its index",
    seed: 64,
    changes: [
      {
        file: driver,
        from: "createSnapshot(applied, this.conf, data)",
        to: "createSnapshot(applied, this.#log.initialState().conf, data)",
      },
    ],
  },
  {
    name: "repeated request",
    invariant: "a repeated request is applied once",
    seed: 1,
    changes: [
      {
        file: "test/simulation/raft/sim/state-machine.ts",
        from: "if (this.results.has(request.id)) return this.results.get(request.id);",
        to: "",
      },
    ],
  },
  {
    name: "wiped member",
    invariant: "a member that lost its disk gets a new ID",
    seed: 4,
    changes: [
      {
        file: "test/simulation/raft/sim/cluster.ts",
        from: "member.destroyed = true;",
        to: "this.#createMember(member.id).start();",
      },
    ],
  },
  {
    name: "old term counted",
    invariant: "only current-term entries commit by replica count",
    seed: 3,
    changes: [
      {
        file: "src/cluster/raft/replication/leader-replication.ts",
        from: " || log.term(index) !== term) return false;",
        to: ") return false;",
      },
    ],
  },
  {
    name: "unconditional truncation",
    invariant: "an append truncates only on conflict",
    seed: 1,
    changes: [
      {
        file: "src/cluster/raft/log/raft-log.ts",
        from: "entries.findIndex((entry) => !this.matches(entry.index, entry.term))",
        to: "entries.length > 0 ? 0 : -1",
      },
    ],
  },
  {
    name: "truncation below the commit",
    invariant: "committed entries are never replaced",
    seed: 1,
    changes: [
      {
        file: "src/cluster/raft/follower.ts",
        from: "if (prevIndex < log.commit) return { index: log.commit };",
        to: "",
      },
      {
        file: "src/cluster/raft/log/raft-log.ts",
        from: "if (first.index <= this.#commit) throw conflictError(first.index, this.#commit);",
        to: "",
      },
      {
        file: "src/cluster/raft/log/raft-log.ts",
        from: "entries.findIndex((entry) => !this.matches(entry.index, entry.term))",
        to: "entries.length > 0 ? 0 : -1",
      },
    ],
  },
  {
    name: "unchecked append",
    invariant: "an append checks the previous index and term",
    seed: 1,
    changes: [
      {
        file: "src/cluster/raft/log/raft-log.ts",
        from: "if (!this.matches(prevIndex, prevTerm)) return undefined;",
        to: "if (this.term(prevIndex) === undefined) return undefined;",
      },
    ],
  },
  {
    name: "heartbeat beyond the match",
    invariant: "a heartbeat commits only up to the match index",
    seed: 26,
    changes: [
      {
        file: "src/cluster/raft/replication/leader-replication.ts",
        from: "const commit = Math.min(match, state.log.commit);",
        to: "const commit = state.log.commit;",
      },
      {
        file: "src/cluster/raft/follower.ts",
        from: "state.log.commitTo(commit);",
        to: "state.log.commitTo(Math.min(commit, state.log.lastIndex));",
      },
    ],
  },
  {
    name: "vote for a shorter log",
    invariant: "votes go only to up-to-date candidates",
    seed: 3,
    changes: [
      {
        file: "src/cluster/raft/election.ts",
        from: "mayVote && state.log.isUpToDate(message.lastTerm, message.lastIndex)",
        to: "mayVote",
      },
    ],
  },
  {
    name: "length before term",
    invariant: "logs are compared by last term first",
    seed: 407,
    changes: [
      {
        file: "src/cluster/raft/log/raft-log.ts",
        from: "return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);",
        to: "return lastIndex > this.lastIndex || (lastIndex === this.lastIndex && lastTerm >= this.lastTerm);",
      },
    ],
  },
  {
    name: "two votes",
    invariant: "a member votes once per term",
    seed: 1,
    changes: [
      {
        file: "src/cluster/raft/election.ts",
        from: "state.vote === from || (state.vote === none && state.leader === none)",
        to: "state.leader === none",
      },
    ],
  },
  {
    name: "votes counted twice",
    invariant: "a duplicate response counts once",
    seed: 79,
    changes: [
      {
        file: "src/cluster/raft/election.ts",
        from: "if (!state.votes.has(from)) state.votes.set(from, granted);",
        to: "state.votes.set(state.votes.has(from) ? state.others.find(({ id }) => !state.votes.has(id))?.id ?? from : from, granted);",
      },
    ],
  },
  {
    name: "learner counted",
    invariant: "learners do not count towards a quorum",
    seed: 12,
    changes: [
      {
        file: "src/cluster/raft/replication/leader-replication.ts",
        from: "quorumValue(conf, (id)",
        to: "quorumValue({ ...conf, voters: [...conf.voters, ...conf.learners] }, (id)",
      },
    ],
  },
  {
    name: "single majority in joint consensus",
    invariant: "a joint configuration needs both majorities",
    seed: 12,
    changes: [
      {
        file: "src/cluster/raft/quorum.ts",
        from: "return Math.min(majorityValue(conf.voters, getValue), majorityValue(conf.outgoing, getValue));",
        to: "return majorityValue(conf.voters, getValue);",
      },
      {
        file: "src/cluster/raft/quorum.ts",
        from: "[tallyMajority(conf.voters, vote), tallyMajority(conf.outgoing, vote)]",
        to: "[tallyMajority(conf.voters, vote)]",
      },
    ],
  },
  {
    name: "two changes at once",
    invariant: "a membership change waits for the previous one",
    seed: 12,
    changes: [
      {
        file: "src/cluster/raft/proposal-handlers.ts",
        from: "if (state.pendingChangeIndex > state.log.applied) return false;",
        to: "",
      },
    ],
  },
  {
    name: "old membership at an election",
    invariant: "a candidate has applied all committed membership changes",
    seed: 1153,
    changes: [
      {
        file: "src/cluster/raft/election.ts",
        from: "!log.tail.snapshot && !hasUnappliedChange(state)",
        to: "!log.tail.snapshot",
      },
    ],
  },
  {
    name: "snapshot membership overwritten",
    invariant: "older entries cannot change a snapshot's membership",
    seed: 723,
    changes: [
      {
        file: "src/cluster/raft/ready-builder.ts",
        from: "if (tail.snapshot) state.configure(tail.snapshot.conf);",
        to: "",
      },
      {
        file: "src/cluster/raft/follower.ts",
        from: "log.restore(snapshot);",
        to: "log.restore(snapshot); state.configure(snapshot.conf);",
      },
    ],
  },
  {
    name: "missing initial membership",
    invariant: "new members learn the initial membership",
    seed: 12,
    changes: [
      {
        file: "src/cluster/raft/replication/leader-replication.ts",
        from: "if (prevTerm === undefined) return",
        to: "if (prevTerm === undefined && prevIndex > 0) return",
      },
    ],
  },
  {
    name: "old snapshot",
    invariant: "a stale snapshot is not installed",
    seed: 89,
    changes: [
      {
        file: "src/cluster/raft/follower.ts",
        from: "if (snapshot.index > log.commit) {",
        to: "if (!log.tail.snapshot) {",
      },
    ],
  },
  {
    name: "applied during an installation",
    invariant: "nothing is applied while a snapshot is pending",
    seed: 3,
    changes: [
      {
        file: "src/cluster/raft/log/raft-log.ts",
        from: "this.#applied < this.#commit && !this.tail.snapshot",
        to: "this.#applied < this.#commit",
      },
    ],
  },
  {
    name: "stale match index",
    invariant: "a new leader resets its match indexes",
    seed: 927,
    changes: [
      {
        file: "src/cluster/raft/replication/replica-progress.ts",
        from: "this.match = 0;\n    this.next = next;",
        to: "this.next = next;",
      },
    ],
  },
  {
    name: "early read",
    invariant: "reads wait for a commit in the current term",
    seed: 510,
    changes: [
      {
        file: "src/cluster/raft/reads/read-index.ts",
        from: "if (log.term(log.commit) === term) startRead",
        to: "if (term > 0) startRead",
      },
    ],
  },
  {
    name: "unconfirmed read",
    invariant: "reads wait for a quorum to confirm leadership",
    seed: 117,
    changes: [
      {
        file: "src/cluster/raft/reads/pending-reads.ts",
        from: "(id === self ? this.#round : (this.#acknowledged.get(id) ?? 0))",
        to: "(id > 0 && self > 0 ? this.#round : 0)",
      },
    ],
  },
  {
    name: "read before it is applied",
    invariant: "reads wait until their index is applied",
    seed: 14,
    changes: [
      {
        file: driver,
        from: "if (index === undefined || index > this.applied) continue;",
        to: "if (index === undefined) continue;",
      },
    ],
  },
  {
    name: "no empty entry",
    invariant: "a new leader appends an entry immediately",
    seed: 2,
    changes: [
      {
        file: "src/cluster/raft/leader.ts",
        from: 'append(state, [{ type: "normal", data: new Uint8Array() }]);',
        to: "",
      },
    ],
  },
  {
    name: "no pre-vote",
    invariant: "a candidate that cannot win does not raise the term",
    seed: 1,
    changes: [
      {
        file: "src/cluster/raft/election.ts",
        from: "if (state.settings.preVote) becomePreCandidate(state);",
        to: "if (false) becomePreCandidate(state);",
      },
    ],
  },
  {
    name: "no lease",
    invariant: "a member with a live leader rejects vote requests",
    seed: 5,
    changes: [
      { file: "src/cluster/raft/message-dispatch.ts", from: "const hasLeader = ", to: "const hasLeader = false && " },
    ],
  },
  {
    name: "no quorum check",
    invariant: "a leader without a quorum steps down",
    seed: 9,
    changes: [
      { file: "src/cluster/raft/leader.ts", from: "if (state.settings.checkQuorum) checkQuorum(state);", to: "" },
    ],
  },
  {
    name: "lost probe",
    invariant: "a lost message is resent",
    seed: 1,
    changes: [
      {
        file: "src/cluster/raft/leader.ts",
        from: "replica.recentlyActive = true;\n  replica.probed = false;",
        to: "replica.recentlyActive = true;",
      },
    ],
  },
  {
    name: "no transfer timeout",
    invariant: "a leadership transfer times out",
    seed: 128,
    changes: [
      {
        file: "src/cluster/raft/leader.ts",
        from: "abortTransfer(state);\n  }\n  if (state.role",
        to: "}\n  if (state.role",
      },
    ],
  },
];
