/**
 * Conformance cases for consensus backends, on three peers that always keep a quorum. Consensus assigns owners and
 * epochs, while the store decides who may write (P25).
 */
import type { Assignment, Ownership, PeerProcess } from "../../../src/run/peer-ownership-interface.ts";
import { check, equal, rejects } from "../../../src/testing/assert.ts";

export const peerNames = ["a", "b", "c"] as const;
export type PeerName = (typeof peerNames)[number];

/** A group of three peers, none of which has started yet. */
export interface OwnershipGroup {
  /** Starts a new process for this peer. Any previous one must have been killed. */
  open(peer: PeerName): Promise<Ownership>;
  /** Stops the peer without notifying the others, like `kill -9`. */
  kill(peer: PeerName): Promise<void>;
  /** Waits for the condition, allowing enough time for failure detection. */
  until(condition: () => boolean, what: string): Promise<void>;
}

export interface OwnershipCase {
  readonly name: string;
  run(group: OwnershipGroup): Promise<void>;
}

/** A process that has joined the group, and the notifications it received. */
class Member {
  readonly process: PeerProcess;
  readonly ownership: Ownership;
  /** The IDs of departed coordinators and of runs to take over, in notification order. */
  readonly notifications: string[] = [];

  private constructor(process: PeerProcess, ownership: Ownership) {
    this.process = process;
    this.ownership = ownership;
  }

  static async enter(group: OwnershipGroup, peer: PeerName, start = 1): Promise<Member> {
    const process = { coordinatorId: `coordinator-${peer}${start}`, workerId: `worker-${peer}${start}` };
    const member = new Member(process, await group.open(peer));
    await member.ownership.enter(process, {
      take: (runIds) => member.notifications.push(...runIds),
      departed: ({ coordinatorId, workerId }) => {
        equal(workerId, coordinatorId.replace("coordinator", "worker"), "the departed process's worker ID");
        member.notifications.push(coordinatorId);
      },
    });
    return member;
  }

  taken(): string[] {
    return this.notifications.filter((id) => !id.startsWith("coordinator"));
  }

  assign(runId: string, attempt = 1, workerId = this.process.workerId): Promise<Assignment> {
    return this.ownership.assign({ runId, attempt, workerId, coordinatorId: this.process.coordinatorId });
  }
}

type Members = readonly [Member, Member, Member];

function enterAll(group: OwnershipGroup): Promise<Members> {
  return Promise.all([Member.enter(group, "a"), Member.enter(group, "b"), Member.enter(group, "c")]);
}

function ids(count: number, prefix = "run"): string[] {
  return Array.from({ length: count }, (_, index) => `${prefix}-${index}`);
}

/** Asserts that each run is taken over once, by a peer that knew its previous owner had left. */
async function expectTakeover(
  group: OwnershipGroup,
  members: readonly Member[],
  runIds: readonly string[],
  departedId: string,
) {
  const taken = () => members.flatMap((member) => member.taken());
  await group.until(() => new Set(taken()).size >= runIds.length, `${runIds.length} runs to be taken`);
  equal(taken().sort(), [...runIds].sort(), "runs that were taken");
  for (const member of members) {
    const [first] = member.taken();
    const wasNotified =
      first === undefined || member.notifications.slice(0, member.notifications.indexOf(first)).includes(departedId);
    check(wasNotified, `the departure of ${departedId} to be reported before the takeover`);
  }
}

const assignments: OwnershipCase = {
  name: "the first proposer owns an attempt, a later attempt replaces it, and an earlier one is rejected",
  async run(group) {
    const [a, b] = await enterAll(group);
    await a.ownership.admit("run");
    const first = await a.assign("run", 1, "worker-b1");
    check(first.epoch > 0, "an epoch above 0");
    const { epoch, ...rest } = first;
    const proposal = { runId: "run", attempt: 1, workerId: "worker-b1", coordinatorId: a.process.coordinatorId };
    equal(rest, proposal, "the first assignment");
    equal(await b.assign("run"), first, "the assignment returned to another proposer");
    const moved = await a.assign("run", 1, "worker-c1");
    equal([moved.workerId, moved.epoch > epoch], ["worker-c1", true], "the owner's reassignment");
    equal(await b.assign("run"), moved, "the reassignment returned to another proposer");
    const later = await b.assign("run", 2);
    equal([later.workerId, later.coordinatorId], [b.process.workerId, b.process.coordinatorId], "a later attempt");
    check(later.epoch > moved.epoch, "a later attempt to have a higher epoch");
    await rejects(a.assign("run", 1), "StaleAttempt");
  },
};

const races: OwnershipCase = {
  name: "concurrent proposals for an attempt agree on one assignment, and epochs are unique",
  async run(group) {
    const members = await enterAll(group);
    const runIds = ids(60);
    const epochs = new Set<number>();
    for (const attempt of [1, 2, 3]) {
      await Promise.all(
        runIds.map(async (runId) => {
          const results = await Promise.all(members.map((member) => member.assign(runId, attempt)));
          const [first, ...others] = results;
          for (const other of others) equal(other, first, "the assignment returned to another proposer");
          epochs.add(first!.epoch);
        }),
      );
    }
    equal(epochs.size, runIds.length * 3, "epochs");
  },
};

const crash: OwnershipCase = {
  name: "each run of a killed process is taken over once, and other runs keep their owners",
  async run(group) {
    const [a, b, c] = await enterAll(group);
    const [admitted, assigned, ended] = [ids(300, "admitted"), ids(100, "assigned"), ids(50, "ended")];
    await Promise.all([...admitted, ...ended].map((runId) => c.ownership.admit(runId)));
    await Promise.all(assigned.map((runId) => c.assign(runId)));
    await Promise.all(ids(50, "other").map((runId) => a.ownership.admit(runId)));
    // If two peers admit a run, the first one keeps it.
    await Promise.all(admitted.slice(0, 50).map((runId) => a.ownership.admit(runId)));
    await Promise.all(ids(50, "other").map((runId) => c.ownership.admit(runId)));
    for (const runId of ended) c.ownership.finish(runId);
    // Ending a run has no response to await, so the test relies on message order.
    await Promise.all(ended.map((runId) => b.assign(runId, 2)));
    await group.kill("c");
    await expectTakeover(group, [a, b], [...admitted, ...assigned], c.process.coordinatorId);
  },
};

const takenOver: OwnershipCase = {
  name: "a peer can reassign the runs it took over, and loses them when it crashes",
  async run(group) {
    const [a, b, c] = await enterAll(group);
    const runIds = ids(40);
    const before = await Promise.all(runIds.map((runId) => c.assign(runId, 3)));
    await group.kill("c");
    await expectTakeover(group, [a, b], runIds, c.process.coordinatorId);
    const epochs = new Map(before.map(({ runId, epoch }) => [runId, epoch]));
    for (const member of [a, b]) {
      for (const runId of member.taken()) {
        const reassigned = await member.assign(runId, 3);
        equal(reassigned.coordinatorId, member.process.coordinatorId, "the run's coordinator");
        check(reassigned.epoch > epochs.get(runId)!, "a reassignment to have a higher epoch");
      }
    }
    const restarted = await Member.enter(group, "c", 2);
    const own = a.taken();
    await group.kill("a");
    await group.until(() => b.taken().length + restarted.taken().length >= runIds.length, "the runs to be taken again");
    equal([...b.taken(), ...restarted.taken()].sort(), [...runIds].sort(), "the runs of the surviving peers");
    check(own.length > 0 && own.length < runIds.length, "both peers to have taken over runs");
  },
};

const restart: OwnershipCase = {
  name: "a restarted peer releases the runs of its previous process",
  async run(group) {
    const [a, b, c] = await enterAll(group);
    const runIds = ids(50);
    await Promise.all(runIds.map((runId) => c.ownership.admit(runId)));
    await group.kill("c");
    const next = await Member.enter(group, "c", 2);
    await expectTakeover(group, [a, b, next], runIds, c.process.coordinatorId);
    await next.ownership.admit("fresh");
    // Repeating the call is harmless.
    await next.ownership.enter(next.process, { take: () => {}, departed: () => {} });
    await next.ownership.admit("fresh");
  },
};

const leaving: OwnershipCase = {
  name: "a process that leaves hands off its runs and rejects further admissions",
  async run(group) {
    const [a, b, c] = await enterAll(group);
    const runIds = ids(50);
    await Promise.all(runIds.map((runId) => c.ownership.admit(runId)));
    await c.ownership.leave();
    await rejects(c.ownership.admit("late"), "Unavailable", "FailedPrecondition");
    await expectTakeover(group, [a, b], runIds, c.process.coordinatorId);
  },
};

const readmission: OwnershipCase = {
  name: "tracks a run that is admitted again after it finished",
  async run(group) {
    const [a, b, c] = await enterAll(group);
    const runIds = ids(50);
    for (let round = 0; round < 3; round++) {
      await Promise.all(runIds.map((runId) => c.ownership.admit(runId)));
      for (const runId of runIds) c.ownership.finish(runId);
      if (round === 1) await c.ownership.admit("between");
    }
    await Promise.all(runIds.map((runId) => c.ownership.admit(runId)));
    await group.kill("c");
    await expectTakeover(group, [a, b], [...runIds, "between"], c.process.coordinatorId);
  },
};

const fullRestart: OwnershipCase = {
  name: "admitted runs survive a crash of all processes",
  async run(group) {
    const members = await enterAll(group);
    const runIds = members.flatMap((member) => ids(30, member.process.coordinatorId.at(-2)));
    await Promise.all(runIds.map((runId, index) => members[Math.floor(index / 30)]!.ownership.admit(runId)));
    await Promise.all(peerNames.map((peer) => group.kill(peer)));
    const next = await Promise.all(peerNames.map((peer) => Member.enter(group, peer, 2)));
    const taken = () => next.flatMap((member) => member.taken());
    await group.until(() => taken().length >= runIds.length, "the runs to be taken");
    equal(taken().sort(), [...runIds].sort(), "runs that were taken");
  },
};

export const ownershipCases: readonly OwnershipCase[] = [
  assignments,
  races,
  crash,
  takenOver,
  restart,
  leaving,
  readmission,
  fullRestart,
];
