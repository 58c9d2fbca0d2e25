import { describe, expect, it } from "vitest";
import {
  decodeBatch,
  encodeBatch,
  type OwnershipCommand,
} from "../../../../../src/cluster/peer/state/ownership-commands.ts";
import { type BatchOutcome, OwnershipState } from "../../../../../src/cluster/peer/state/ownership-state.ts";
import { decodeState, encodeState } from "../../../../../src/cluster/peer/state/snapshot-codec.ts";
import { replayable } from "../../../../support/seed.ts";

/** A state machine whose members each propose their batches in sequence. */
class Group {
  state: OwnershipState = new OwnershipState();
  readonly #seqs: Map<string, number> = new Map();

  constructor(members = 3) {
    for (let id = 1; id <= members; id++) this.state.addMember(id, `peer-${id}:9090`);
  }

  apply(member: number, commands: readonly OwnershipCommand[], boot = 1): BatchOutcome | undefined {
    const seq = (this.#seqs.get(`${member} ${boot}`) ?? 0) + 1;
    this.#seqs.set(`${member} ${boot}`, seq);
    return this.state.apply(decodeBatch(encodeBatch({ member, boot, seq, commands })));
  }

  enter(member: number, name = `${member}`, boot = 1): BatchOutcome | undefined {
    const owner = { coordinatorId: `c${name}`, workerId: `w${name}`, region: "here" };
    return this.apply(member, [{ type: "enter", owner }], boot);
  }
}

const assign = (runId: string, attempt: number, workerId: string): OwnershipCommand => ({
  type: "assign",
  runId,
  attempt,
  workerId,
});

describe("OwnershipState", () => {
  it("keeps the first assignment of an attempt against other coordinators", () => {
    const group = new Group();
    for (const id of [1, 2]) group.enter(id);
    const assignment = { runId: "r", attempt: 1, workerId: "w2", coordinatorId: "c1", epoch: 1 };
    expect(group.apply(1, [assign("r", 1, "w2")])?.answers).toEqual([{ type: "assigned", assignment }]);
    expect(group.apply(2, [assign("r", 1, "w1")])?.answers).toEqual([{ type: "assigned", assignment }]);
    // The owning coordinator may reassign the same attempt, and any coordinator may assign the next one.
    expect(group.apply(1, [assign("r", 1, "w3")])?.answers).toEqual([
      { type: "assigned", assignment: { ...assignment, workerId: "w3", epoch: 2 } },
    ]);
    expect(group.apply(2, [assign("r", 2, "w1")])?.answers).toMatchObject([
      { type: "assigned", assignment: { coordinatorId: "c2", epoch: 3 } },
    ]);
    expect(group.apply(1, [assign("r", 1, "w3")])?.answers).toEqual([{ type: "refused", reason: "stale" }]);
  });

  it("ignores duplicate batches", () => {
    const group = new Group();
    group.enter(1);
    const batch = { member: 1, boot: 1, seq: 2, commands: [assign("r", 1, "w1")] };
    expect(group.state.apply(batch)).toBeDefined();
    expect(group.state.apply({ ...batch, seq: 3, commands: [{ type: "finish", runId: "r" }] })).toBeDefined();
    expect(group.state.apply(batch)).toBeUndefined();
    expect(group.state.runs.size).toBe(0);
    // A batch from a member's previous process is ignored too.
    group.enter(1, "1b", 2);
    expect(group.state.apply({ ...batch, seq: 9 })).toBeUndefined();
  });

  it("spreads a dead process's runs evenly over the others, including its replacement", () => {
    const group = new Group();
    for (const id of [1, 2, 3]) group.enter(id);
    group.apply(
      1,
      ["a", "b", "c", "d", "e"].map((runId) => ({ type: "admit", runId })),
    );
    group.apply(2, [{ type: "admit", runId: "f" }]);
    const gone = group.apply(3, [{ type: "gone", coordinatorId: "c1" }]);
    expect(gone?.departed).toEqual([{ coordinatorId: "c1", workerId: "w1" }]);
    expect(gone?.taken).toEqual(
      new Map([
        ["c3", ["a", "c", "e"]],
        ["c2", ["b", "d"]],
      ]),
    );
    // A process that was declared dead while paused may not admit runs, which would have no owner.
    expect(group.apply(1, [{ type: "admit", runId: "g" }])?.answers).toEqual([{ type: "refused", reason: "gone" }]);
    const again = group.enter(2, "2b", 2);
    expect(again?.departed).toEqual([{ coordinatorId: "c2", workerId: "w2" }]);
    expect(again?.taken).toEqual(new Map([["c2b", ["b", "d", "f"]]]));
  });

  it("gives ownerless runs to the next process that registers", () => {
    const group = new Group();
    group.enter(1);
    group.apply(1, [{ type: "admit", runId: "a" }, { type: "leave" }]);
    expect(group.state.runs.size).toBe(1);
    expect(group.enter(2)?.taken).toEqual(new Map([["c2", ["a"]]]));
    expect(group.state.removeMember(2).departed).toEqual([{ coordinatorId: "c2", workerId: "w2" }]);
    expect(group.enter(3)?.taken).toEqual(new Map([["c3", ["a"]]]));
  });

  it("behaves the same after a snapshot restore as after replaying the log", () =>
    replayable((random) => {
      const pick = (count: number) => Math.floor(random() * count);
      const group = new Group(4);
      let copy: Group | undefined;
      const boots = [0, 1, 1, 1, 1];
      for (let step = 0; step < 400; step++) {
        const member = 1 + pick(4);
        const runId = `run-${pick(30)}`;
        const choices: readonly (() => readonly OwnershipCommand[])[] = [
          () => [{ type: "admit", runId }],
          () => [assign(runId, 1 + pick(3), `w${pick(6)}`), { type: "finish", runId: `run-${pick(30)}` }],
          () => [{ type: "gone", coordinatorId: `c${1 + pick(4)}-${boots[1 + pick(4)]}` }],
          () => {
            const name = `${member}-${++boots[member]!}`;
            return [{ type: "enter", owner: { coordinatorId: `c${name}`, workerId: `w${name}`, region: "" } }];
          },
          () => [{ type: "leave" }],
        ];
        const commands = choices[pick(10) < 7 ? pick(2) : pick(5)]!();
        if (step % 40 === 20) {
          copy = new Group(0);
          copy.state = decodeState(encodeState(group.state));
        }
        const outcome = group.apply(member, commands, boots[member]);
        if (copy) {
          const batch = { member, boot: boots[member]!, seq: group.state.members.get(member)!.seq, commands };
          expect(copy.state.apply(batch)).toEqual(outcome);
          expect(encodeState(copy.state)).toEqual(encodeState(group.state));
        }
        checkCounts(group.state);
      }
    }));
});

/** Checks the per-owner run counts, which are used to find the least loaded owner. */
function checkCounts({ members, runs }: OwnershipState): void {
  for (const { owner } of members.values()) {
    if (owner) expect([...runs.values()].filter(({ coordinator }) => coordinator === owner)).toHaveLength(owner.runs);
  }
}
