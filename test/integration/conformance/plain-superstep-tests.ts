/** Some stores skip updating the thread's head for plain supersteps. These tests check that callers cannot observe it. */
import { expect, test } from "vitest";
import { noMail } from "../../../src/run/store/thread-claim-types.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Commit, NewCheckpoint, Saver } from "../../../src/storage/checkpoint/saver.ts";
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
class SaverPair {
  readonly #both: readonly Saver[];
  held!: HeldClaim;

  constructor(saver: Saver) {
    this.#both = [saver, new MemorySaver()];
  }

  async compare<T>(what: string, call: (saver: Saver) => Promise<T>): Promise<T> {
    const [found, wanted] = await Promise.all(this.#both.map(call));
    equal(found, wanted, what);
    return wanted as T;
  }

  async begin(runId: string): Promise<void> {
    await this.compare("an admission", (saver) => admitRun(saver, { threadId, runId }));
    await this.claim(runId, 1);
  }

  async claim(runId: string, attempt: number): Promise<void> {
    const request = { threadId, runId, attempt, owner: "worker", nonce: `${runId}-${attempt}`.padEnd(22, ".") };
    // A store may leave the thread's mail out of a claim, and this thread has none.
    const claim = async (saver: Saver) => ({ mail: noMail, ...(await saver.claim(request)) });
    this.held = toHeldClaim(await this.compare("a claim", claim), this.held?.versions);
  }

  next(given: Partial<NewCheckpoint> = {}, more: Partial<Commit> = {}): Commit {
    const { runId, head } = this.held;
    // Two out of three IDs follow the engine's pattern for plain supersteps.
    const named = head.seq % 3 > 0 && { checkpointId: `${runId}.${head.seq}` };
    const usual = nextCommit(this.held, { ns: given.ns ?? "", ...named });
    return { ...usual, checkpoint: { ...usual.checkpoint!, atMs: startMs + usual.seq, ...given }, ...more };
  }

  /** Returns "ok" or the error code. */
  async commit(commit: Commit): Promise<string> {
    const outcome = await this.compare("a commit", async (saver) => {
      const [result] = await saver.commit([commit]);
      return result!.ok ? "ok" : result!.error.code;
    });
    if (outcome === "ok") advanceHead(this.held, commit);
    return outcome;
  }

  /** Commits plain supersteps, one of which gets the latest timestamp: 1 for the last, 2 for the one before it. */
  async steps(count: number, latest = 0): Promise<void> {
    for (let left = count; left > 0; left--)
      expect(await this.commit(this.next(left === latest ? { atMs: latestMs } : {}))).toBe("ok");
  }

  async readAll(): Promise<void> {
    await this.compare("the head", (saver) => saver.head(threadId));
    await this.compare("the threads", (saver) => saver.threads({ limit: 10 }));
    await this.compare("the runs", (saver) => saver.listRuns({ limit: 10 }));
    await this.compare("the commits", (saver) => saver.commits({ threadId, afterSeq: 0, limit: 100 }));
    for (const ns of ["", "inner"])
      await this.compare(`the latest checkpoint of "${ns}"`, (saver) => saver.get(threadId, ns));
    const all = await this.compare("the list", (saver) => saver.list({ threadId, limit: 100 }));
    for (const { checkpoint } of all) {
      const { checkpointId: before, seq, runId } = checkpoint;
      await this.compare(`checkpoint ${seq} by ID`, (saver) => saver.get(threadId, "", before));
      await this.compare(`the list before ${seq}`, (saver) => saver.list({ threadId, before, limit: 2 }));
      await this.compare(`the run's checkpoints before ${seq}`, (saver) =>
        saver.list({ threadId, before, runId, limit: 100 }),
      );
      for (const page of [{ limit: 1 }, { after: "", limit: 9 }, { limit: 9 }])
        await this.compare(`namespaces from ${seq}`, (saver) =>
          saver.namespaces({ threadId, afterSeq: seq - 1, ...page }),
        );
    }
  }
}

const endings: Readonly<Record<string, (pair: SaverPair) => Promise<unknown>>> = {
  "its last step": (pair) => pair.commit(pair.next({}, { finish: finishOf(pair.held) })),
  async "its last step with a run queued"(pair) {
    await pair.compare("a queued run", (saver) => admitRun(saver, { threadId, runId: "next" }));
    await pair.commit(pair.next({}, { finish: finishOf(pair.held) }));
    await pair.readAll();
    await pair.compare("a cancel", async (saver) =>
      saver.updateRun("next", endState(await requireRun(saver, "next"), "cancelled")),
    );
  },
  async "a last step with another run's checkpoint"(pair) {
    await pair.commit(pair.next({ runId: "imported" }));
    await pair.commit(pair.next({ runId: "imported" }, { finish: finishOf(pair.held) }));
  },
  "a commit without a checkpoint": (pair) =>
    pair.commit(pair.next({}, { checkpoint: undefined, finish: finishOf(pair.held) })),
  "a cancel": (pair) =>
    pair.compare("a cancel", async (saver) =>
      saver.updateRun("r", endState(await requireRun(saver, "r"), "cancelled")),
    ),
  async "a hand-off and its last step"(pair) {
    await pair.compare("a hand-off", (saver) => handOffRun(saver, "r"));
    await pair.claim("r", 2);
    await pair.readAll();
    await pair.commit(pair.next({}, { finish: finishOf(pair.held) }));
  },
};

/** Registers the tests. `open` must return a client of a new store. */
export function definePlainSuperstepTests(open: () => Promise<Saver>): void {
  test("reads match the memory saver when plain supersteps alternate with other commits", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    const between: readonly (() => Commit)[] = [
      () => pair.next({ ns: "inner" }),
      () => pair.next({ runId: "imported" }),
      () => pair.next({}, { writes: [taskWrites(pair.held, "task")] }),
      () => pair.next({}, { writes: [taskWrites(pair.held, "first"), taskWrites(pair.held, "second")] }),
      () => pair.next({}, { checkpoint: undefined }),
    ];
    for (const other of between) {
      await pair.steps(3);
      await pair.readAll();
      expect(await pair.commit(other())).toBe("ok");
      await pair.readAll();
    }
    await pair.steps(2);
    await pair.compare("a queued run", (saver) => admitRun(saver, { threadId, runId: "next" }));
    await pair.readAll();
  });

  const cases = Object.keys(endings).flatMap((how) => [1, 3].map((latest) => ({ how, latest })));
  test.each(cases)("P2, P6: fences the owner out and keeps all data after $how ($latest)", async (given) => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    await pair.steps(6, given.latest);
    const late = pair.next();
    await endings[given.how]!(pair);
    expect(await pair.commit(late)).toBe("FencedOut");
    await pair.readAll();
    const expire = (beforeMs: number) => pair.compare("expiry", (saver) => saver.expire({ beforeMs, limit: 10 }));
    expect([await expire(latestMs), await expire(latestMs + 1)]).toEqual([[], [threadId]]);
  });

  test("P6, P7: applies a step once, and only on the current head", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    await pair.steps(3);
    const [step, rival] = [pair.next(), pair.next()];
    expect([await pair.commit(step), await pair.commit(step)]).toEqual(["ok", "ok"]);
    const next = pair.next();
    const wrong = [rival, { ...next, expectedHead: "other" }, { ...next, seq: next.seq + 1 }];
    for (const commit of wrong) expect(await pair.commit(commit)).toBe("Conflict");
    for (const other of [{ epoch: 2 }, { nonce: "other" }])
      expect(await pair.commit({ ...next, fence: { ...next.fence, ...other } })).toBe("FencedOut");
    // A later commit that reuses the head's ID is not a retry.
    for (const ns of ["", "inner"])
      expect(await pair.commit(pair.next({ ns }, { commitId: step.commitId }))).toBe("ok");
    await pair.readAll();
  });

  test("P2: rejects a deleted run's steps, even after its thread is recreated", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    await pair.steps(3, 1);
    const late = pair.next();
    await pair.compare("the deletion", (saver) => saver.deleteThread(threadId, "r"));
    expect(await pair.commit(late)).toBe("FencedOut");
    await pair.begin("r");
    await pair.readAll();
    await pair.steps(3);
    expect(await pair.commit(late)).toBe("FencedOut");
    await pair.readAll();
    await endings["a cancel"]!(pair);
    await pair.compare("expiry", (saver) => saver.expire({ beforeMs: latestMs, limit: 10 }));
  });

  test("P3: a step cannot finish a queued run, even if the latest checkpoint has that run's ID", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    await pair.compare("a queued run", (saver) => admitRun(saver, { threadId, runId: "next" }));
    expect(await pair.commit(pair.next({ runId: "next" }))).toBe("ok");
    const finish = { ...finishOf(pair.held), runId: "next" };
    expect(await pair.commit(pair.next({ runId: "next" }, { finish }))).toBe("InvalidArgument");
    await pair.readAll();
  });

  test("finds the latest checkpoint with an ID, and ignores IDs that only share its suffix", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    for (const checkpointId of ["r.2", "r.1", "r.2", "r.1", "other.4", "5"])
      await pair.commit(pair.next({ checkpointId }));
    const found = async (ns: string, id: string) =>
      (await pair.compare(id, (saver) => saver.get(threadId, ns, id)))?.checkpoint.seq;
    expect([await found("", "r.1"), await found("", "r.2"), await found("", "5")]).toEqual([4, 3, 6]);
    for (const id of ["r.4", "other.04", "other.9"]) expect(await found("", id)).toBeUndefined();
    expect(await found("inner", "other.4")).toBeUndefined();
    const request = {
      fence: pair.held.fence,
      writes: [{ ...taskWrites(pair.held, "task"), checkpointId: "r.1" }],
    };
    await pair.compare("a task's writes", (saver) => saver.putWrites([request]));
    await pair.compare("the list", (saver) => saver.list({ threadId, limit: 10 }));
  });

  test("hides a pruned checkpoint and deletes its writes even if its values are still referenced", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    await pair.commit(pair.next({ checkpointId: "r.0" }));
    const request = { fence: pair.held.fence, writes: [taskWrites(pair.held, "task")] };
    await pair.compare("a task's writes", (saver) => saver.putWrites([request]));
    const referencesOldValue = { values: {}, versions: { count: 1 } };
    await pair.commit(pair.next(referencesOldValue, { finish: finishOf(pair.held) }));
    await pair.compare("a prune", (saver) => saver.prune({ threadId }));
    expect(await pair.compare("the pruned checkpoint", (saver) => saver.get(threadId, "", "r.0"))).toBeUndefined();
    await pair.begin("next");
    await pair.commit(pair.next({ checkpointId: "r.0" }));
    expect(
      (await pair.compare("a new checkpoint with that ID", (saver) => saver.get(threadId, "", "r.0")))?.writes,
    ).toEqual([]);
  });

  test("prunes individual checkpoints of a run, and lists the next run's steps", async () => {
    const pair = new SaverPair(await open());
    await pair.begin("r");
    for (const age of [0, 9, 0, 0, 9, 9, 0, 9, 0]) await pair.commit(pair.next({ atMs: startMs + age }));
    await endings["its last step"]!(pair);
    const pruned = await pair.compare("a prune", (saver) => saver.prune({ threadId, beforeMs: startMs + 1 }));
    expect(pruned).toBe(5);
    await pair.readAll();
    await pair.begin("next");
    await pair.steps(3);
    await pair.readAll();
  });
}
