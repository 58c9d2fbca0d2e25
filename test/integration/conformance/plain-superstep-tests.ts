/** Some stores skip updating the thread's head for plain supersteps. These tests check that callers cannot observe it. */
import { expect, test } from "vitest";
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import type { Commit, NewCheckpoint, Saver } from "../../../src/checkpoint/saver.ts";
import { equal } from "../../../src/testing/assert.ts";
import {
  admitRun,
  advanceHead,
  endState,
  finishOf,
  type HeldClaim,
  handOffRun,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../../../src/testing/conformance/fixtures.ts";

const threadId = "t";
const startMs = 1_700_000_000_000;
const latestMs = startMs + 5_000;

/** Makes each call on both the saver under test and the memory saver, and compares the results. */
class Twins {
  readonly #both: readonly Saver[];
  holding!: HeldClaim;

  constructor(saver: Saver) {
    this.#both = [saver, new MemorySaver()];
  }

  async same<T>(what: string, call: (saver: Saver) => Promise<T>): Promise<T> {
    const [found, wanted] = await Promise.all(this.#both.map(call));
    equal(found, wanted, what);
    return wanted as T;
  }

  async begin(runId: string): Promise<void> {
    await this.same("an admission", (saver) => admitRun(saver, { threadId, runId }));
    await this.claim(runId, 1);
  }

  async claim(runId: string, attempt: number): Promise<void> {
    const request = { threadId, runId, attempt, owner: "worker", nonce: `${runId}-${attempt}`.padEnd(22, ".") };
    this.holding = toHeldClaim(await this.same("a claim", (saver) => saver.claim(request)), this.holding?.versions);
  }

  next(given: Partial<NewCheckpoint> = {}, more: Partial<Commit> = {}): Commit {
    const { runId, head } = this.holding;
    // Two out of three IDs follow the engine's pattern for plain supersteps.
    const named = head.seq % 3 > 0 && { checkpointId: `${runId}.${head.seq}` };
    const usual = nextCommit(this.holding, { ns: given.ns ?? "", ...named });
    return { ...usual, checkpoint: { ...usual.checkpoint!, atMs: startMs + usual.seq, ...given }, ...more };
  }

  /** Returns "ok" or the error code. */
  async commit(commit: Commit): Promise<string> {
    const verdict = await this.same("a commit", async (saver) => {
      const [result] = await saver.commit([commit]);
      return result!.ok ? "ok" : result!.error.code;
    });
    if (verdict === "ok") advanceHead(this.holding, commit);
    return verdict;
  }

  /** Commits plain supersteps, one of which gets the latest timestamp: 1 for the last, 2 for the one before it. */
  async steps(count: number, latest = 0): Promise<void> {
    for (let left = count; left > 0; left--)
      expect(await this.commit(this.next(left === latest ? { atMs: latestMs } : {}))).toBe("ok");
  }

  async readAll(): Promise<void> {
    await this.same("the head", (saver) => saver.head(threadId));
    await this.same("the threads", (saver) => saver.threads({ limit: 10 }));
    await this.same("the runs", (saver) => saver.listRuns({ limit: 10 }));
    await this.same("the commits", (saver) => saver.commits({ threadId, afterSeq: 0, limit: 100 }));
    for (const ns of ["", "inner"]) await this.same(`the latest checkpoint of "${ns}"`, (saver) => saver.get(threadId, ns));
    const all = await this.same("the list", (saver) => saver.list({ threadId, limit: 100 }));
    for (const { checkpoint } of all) {
      const { checkpointId: before, seq, runId } = checkpoint;
      await this.same(`checkpoint ${seq} by ID`, (saver) => saver.get(threadId, "", before));
      await this.same(`the list before ${seq}`, (saver) => saver.list({ threadId, before, limit: 2 }));
      await this.same(`the run's checkpoints before ${seq}`, (saver) => saver.list({ threadId, before, runId, limit: 100 }));
      for (const page of [{ limit: 1 }, { after: "", limit: 9 }, { limit: 9 }])
        await this.same(`namespaces from ${seq}`, (saver) =>
          saver.namespaces({ threadId, afterSeq: seq - 1, ...page }),
        );
    }
  }
}

const endings: Readonly<Record<string, (twins: Twins) => Promise<unknown>>> = {
  "its last step": (twins) => twins.commit(twins.next({}, { finish: finishOf(twins.holding) })),
  async "its last step with a run queued"(twins) {
    await twins.same("a queued run", (saver) => admitRun(saver, { threadId, runId: "next" }));
    await twins.commit(twins.next({}, { finish: finishOf(twins.holding) }));
    await twins.readAll();
    await twins.same("a cancel", async (saver) =>
      saver.updateRun("next", endState(await requireRun(saver, "next"), "cancelled")),
    );
  },
  async "a last step with another run's checkpoint"(twins) {
    await twins.commit(twins.next({ runId: "imported" }));
    await twins.commit(twins.next({ runId: "imported" }, { finish: finishOf(twins.holding) }));
  },
  "a commit without a checkpoint": (twins) =>
    twins.commit(twins.next({}, { checkpoint: undefined, finish: finishOf(twins.holding) })),
  "a cancel": (twins) =>
    twins.same("a cancel", async (saver) => saver.updateRun("r", endState(await requireRun(saver, "r"), "cancelled"))),
  async "a hand-off and its last step"(twins) {
    await twins.same("a hand-off", (saver) => handOffRun(saver, "r"));
    await twins.claim("r", 2);
    await twins.readAll();
    await twins.commit(twins.next({}, { finish: finishOf(twins.holding) }));
  },
};

/** Registers the tests. `open` must return a client of a new store. */
export function stepTests(open: () => Promise<Saver>): void {
  test("reads match the memory saver when plain supersteps alternate with other commits", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    const between: readonly (() => Commit)[] = [
      () => twins.next({ ns: "inner" }),
      () => twins.next({ runId: "imported" }),
      () => twins.next({}, { writes: [taskWrites(twins.holding, "task")] }),
      () => twins.next({}, { checkpoint: undefined }),
    ];
    for (const other of between) {
      await twins.steps(3);
      await twins.readAll();
      expect(await twins.commit(other())).toBe("ok");
      await twins.readAll();
    }
    await twins.steps(2);
    await twins.same("a queued run", (saver) => admitRun(saver, { threadId, runId: "next" }));
    await twins.readAll();
  });

  const cases = Object.keys(endings).flatMap((how) => [1, 3].map((latest) => ({ how, latest })));
  test.each(cases)("P2, P6: fences the owner out and keeps all data after $how ($latest)", async (given) => {
    const twins = new Twins(await open());
    await twins.begin("r");
    await twins.steps(6, given.latest);
    const late = twins.next();
    await endings[given.how]!(twins);
    expect(await twins.commit(late)).toBe("FencedOut");
    await twins.readAll();
    const expire = (beforeMs: number) => twins.same("expiry", (saver) => saver.expire({ beforeMs, limit: 10 }));
    expect([await expire(latestMs), await expire(latestMs + 1)]).toEqual([[], [threadId]]);
  });

  test("P6, P7: applies a step once, and only on the current head", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    await twins.steps(3);
    const [step, rival] = [twins.next(), twins.next()];
    expect([await twins.commit(step), await twins.commit(step)]).toEqual(["ok", "ok"]);
    const next = twins.next();
    const wrong = [rival, { ...next, expectedHead: "other" }, { ...next, seq: next.seq + 1 }];
    for (const commit of wrong) expect(await twins.commit(commit)).toBe("Conflict");
    for (const other of [{ epoch: 2 }, { nonce: "other" }])
      expect(await twins.commit({ ...next, fence: { ...next.fence, ...other } })).toBe("FencedOut");
    // A later commit that reuses the head's ID is not a retry.
    for (const ns of ["", "inner"])
      expect(await twins.commit(twins.next({ ns }, { commitId: step.commitId }))).toBe("ok");
    await twins.readAll();
  });

  test("P2: rejects a deleted run's steps, even after its thread is recreated", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    await twins.steps(3, 1);
    const late = twins.next();
    await twins.same("the deletion", (saver) => saver.deleteThread(threadId, "r"));
    expect(await twins.commit(late)).toBe("FencedOut");
    await twins.begin("r");
    await twins.readAll();
    await twins.steps(3);
    expect(await twins.commit(late)).toBe("FencedOut");
    await twins.readAll();
    await endings["a cancel"]!(twins);
    await twins.same("expiry", (saver) => saver.expire({ beforeMs: latestMs, limit: 10 }));
  });

  test("P3: a step cannot finish a queued run, even if the latest checkpoint has that run's ID", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    await twins.same("a queued run", (saver) => admitRun(saver, { threadId, runId: "next" }));
    expect(await twins.commit(twins.next({ runId: "next" }))).toBe("ok");
    const finish = { ...finishOf(twins.holding), runId: "next" };
    expect(await twins.commit(twins.next({ runId: "next" }, { finish }))).toBe("InvalidArgument");
    await twins.readAll();
  });

  test("finds the latest checkpoint with an ID, and ignores IDs that only share its suffix", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    for (const checkpointId of ["r.2", "r.1", "r.2", "r.1", "other.4", "5"])
      await twins.commit(twins.next({ checkpointId }));
    const found = async (ns: string, id: string) =>
      (await twins.same(id, (saver) => saver.get(threadId, ns, id)))?.checkpoint.seq;
    expect([await found("", "r.1"), await found("", "r.2"), await found("", "5")]).toEqual([4, 3, 6]);
    for (const id of ["r.4", "other.04", "other.9"]) expect(await found("", id)).toBeUndefined();
    expect(await found("inner", "other.4")).toBeUndefined();
    const request = {
      fence: twins.holding.fence,
      writes: [{ ...taskWrites(twins.holding, "task"), checkpointId: "r.1" }],
    };
    await twins.same("a task's writes", (saver) => saver.putWrites([request]));
    await twins.same("the list", (saver) => saver.list({ threadId, limit: 10 }));
  });

  test("hides a pruned checkpoint and deletes its writes even if its values are still referenced", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    await twins.commit(twins.next({ checkpointId: "r.0" }));
    const request = { fence: twins.holding.fence, writes: [taskWrites(twins.holding, "task")] };
    await twins.same("a task's writes", (saver) => saver.putWrites([request]));
    const kept = { values: {}, versions: { count: 1 } };
    await twins.commit(twins.next(kept, { finish: finishOf(twins.holding) }));
    await twins.same("a prune", (saver) => saver.prune({ threadId }));
    expect(await twins.same("the pruned checkpoint", (saver) => saver.get(threadId, "", "r.0"))).toBeUndefined();
    await twins.begin("next");
    await twins.commit(twins.next({ checkpointId: "r.0" }));
    expect((await twins.same("a new checkpoint with that ID", (saver) => saver.get(threadId, "", "r.0")))?.writes).toEqual([]);
  });

  test("prunes individual checkpoints of a run, and lists the next run's steps", async () => {
    const twins = new Twins(await open());
    await twins.begin("r");
    for (const age of [0, 9, 0, 0, 9, 9, 0, 9, 0]) await twins.commit(twins.next({ atMs: startMs + age }));
    await endings["its last step"]!(twins);
    const pruned = await twins.same("a prune", (saver) => saver.prune({ threadId, beforeMs: startMs + 1 }));
    expect(pruned).toBe(5);
    await twins.readAll();
    await twins.begin("next");
    await twins.steps(3);
    await twins.readAll();
  });
}
