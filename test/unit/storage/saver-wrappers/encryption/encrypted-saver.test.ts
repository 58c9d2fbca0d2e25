import { describe, expect, it } from "vitest";
import { AgentmaticError, MemorySaver } from "../../../../../src/mod.ts";
import { auditRuns } from "../../../../../src/run/residency/audit/audit-runs.ts";
import type { RunSpec } from "../../../../../src/run/run-record.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver, TaskWritesRequest, WriteResult } from "../../../../../src/storage/checkpoint/saver.ts";
import { TransformedSaver } from "../../../../../src/storage/saver-wrappers/transform/transformed-saver.ts";
import {
  bodyLocation,
  channelValueLocation,
  deltaLocation,
} from "../../../../../src/storage/saver-wrappers/transform/value-location.ts";
import { compressed, encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import { copyThread } from "../../../../../src/storage/transfer/mod.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  bytes,
  commitStep,
  endState,
  finishOf,
  type HeldClaim,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
  text,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { errorWith, invalidField, mentioning } from "../../../../support/error-matchers.ts";

const key = (first: number) => Uint8Array.from({ length: 32 }, (_, index) => (index + first) & 255);
const k1 = { id: "k1", key: key(1) };
const k2 = { id: "k2", key: key(2) };

/** Opens one store both with and without encryption. */
function openStore(...keys: { readonly id: string; readonly key: Uint8Array }[]) {
  const store = new MemoryStore();
  const plain = new MemorySaver({ store, region: "eu" });
  const saver = encrypted(plain, { keys: new KeyRing(keys.length > 0 ? keys : [k1]) });
  return { store, plain, saver };
}

const notEncrypted = errorWith("DataLoss", { reason: "not-encrypted" });

type Store = ReturnType<typeof openStore>["store"];
type Loose = Record<string, unknown>;

/** Callbacks that restore the rows that `editableRow` handed out. */
const restorers = new Map<string, () => void>();

/** Returns a stored row for the test to tamper with. */
function editableRow(
  store: Store,
  threadId: string,
  seq: number,
): Loose & { checkpoint: Loose & Record<string, Loose> } {
  const { rows } = store.threads.get(threadId)!;
  const row = rows.get(seq)!;
  // The row is marked as pruned while it is being edited, until `restoreRows` is called.
  rows.set(seq, { ...row, hollow: true });
  const held = rows.get(seq)!;
  restorers.set(`${threadId} ${seq}`, () => rows.set(seq, { ...held, hollow: false }));
  return held as never;
}

function restoreRows(): void {
  for (const write of restorers.values()) write();
  restorers.clear();
}

function runOf(store: Store, runId: string): { spec: Loose; state: Loose } {
  return store.runs.get(runId) as never;
}

async function expectDataLoss(work: Promise<unknown>, location: string | RegExp): Promise<void> {
  const error = await work.then(
    () => undefined,
    (thrown: unknown) => thrown as AgentmaticError,
  );
  expect(error?.code).toBe("DataLoss");
  expect(error?.message).toMatch(location);
}

/** Writes two commits. The second has a channel delta and pending task writes. */
async function writeThread(saver: Saver, threadId: string): Promise<HeldClaim> {
  const holding = await admitAndClaim(saver, { threadId, runId: `run of ${threadId}` });
  await commitStep(saver, holding, { values: { a: bytes("a1"), b: bytes("b1") } });
  const commit = nextCommit(holding, { values: { b: bytes("b2") } });
  const deltaFields = { deltas: { a: [2] }, changes: { a: bytes("piece of a") } };
  const whole = { ...commit, checkpoint: { ...commit.checkpoint!, ...deltaFields } };
  expect(await saver.commit([whole])).toEqual([{ ok: true }]);
  advanceHead(holding, whole);
  const writes = [taskWrites(holding, "one"), taskWrites(holding, "two")];
  expect(await saver.putWrites([{ fence: holding.fence, writes }])).toEqual([{ ok: true }]);
  return holding;
}

describe("tampering with the store", () => {
  type Tamper = (store: Store) => void;
  /** Returns the location that the error must name, given the latest checkpoint before the tampering. */
  type Locate = (checkpoint: Parameters<typeof bodyLocation>[2]) => string | RegExp;
  const moved: readonly (readonly [string, Tamper, Locate])[] = [
    [
      "moving a value to another channel",
      (store) => {
        const { values } = editableRow(store, "t", 1).checkpoint;
        values!.a = values!.b;
      },
      () => channelValueLocation("t", 1, "a").title,
    ],
    [
      "moving a value to another commit",
      (store) => {
        editableRow(store, "t", 2).checkpoint.values!.b = editableRow(store, "t", 1).checkpoint.values!.b;
      },
      () => channelValueLocation("t", 2, "b").title,
    ],
    [
      "moving a value to another thread",
      (store) => {
        editableRow(store, "t", 2).checkpoint.values!.b = editableRow(store, "u", 2).checkpoint.values!.b;
      },
      () => channelValueLocation("t", 2, "b").title,
    ],
    [
      "replacing a delta with a value",
      (store) => {
        editableRow(store, "t", 2).checkpoint.changes!.a = editableRow(store, "t", 1).checkpoint.values!.a;
      },
      () => deltaLocation("t", 2, "a").title,
    ],
    [
      "moving a row within its thread",
      (store) => {
        const { checkpointId } = editableRow(store, "t", 2).checkpoint;
        editableRow(store, "t", 2).checkpoint = { ...editableRow(store, "t", 1).checkpoint, checkpointId } as never;
      },
      () => /\bt\b/,
    ],
    [
      "moving a thread to another ID",
      (store) => {
        store.threads.set("t", store.threads.get("u")!);
      },
      () => /\bt\b/,
    ],
    [
      "pointing a checkpoint at an older value",
      (store) => {
        const { versions } = editableRow(store, "t", 2).checkpoint;
        versions!.b = 1;
      },
      (checkpoint) => bodyLocation("t", 2, checkpoint).title,
    ],
    [
      "removing a delta from a checkpoint",
      (store) => {
        const row = editableRow(store, "t", 2);
        for (const part of [row, row.checkpoint]) Object.assign(part, { deltas: undefined });
      },
      (checkpoint) => bodyLocation("t", 2, checkpoint).title,
    ],
    [
      "changing a checkpoint's parent",
      (store) => {
        Object.assign(editableRow(store, "t", 2).checkpoint, { parentId: null });
      },
      (checkpoint) => bodyLocation("t", 2, checkpoint).title,
    ],
    [
      "moving pending writes to another task",
      (store) => {
        const [tasks] = store.threads.get("t")!.writes!.values();
        const [one, two] = [...tasks!];
        tasks!.set(one![0], { ...two![1], taskId: one![1].taskId, path: one![1].path });
      },
      () => /\bone\b/,
    ],
  ];

  it.each(moved)("%s causes DataLoss with the location", async (_, tamper, locate) => {
    const { store, saver } = openStore();
    await writeThread(saver, "t");
    await writeThread(saver, "u");
    const before = await saver.get("t", "");
    expect(text(before!.checkpoint.values.b)).toBe("b2");
    tamper(store);
    restoreRows();
    await expectDataLoss(saver.get("t", ""), locate(before!.checkpoint));
    await expectDataLoss(saver.list({ threadId: "t", limit: 10 }), "");
    await expectDataLoss(saver.commits({ threadId: "t", afterSeq: 0, limit: 10 }), "");
  });

  const records: readonly (readonly [string, (spec: Loose, state: Loose, other: Loose) => void])[] = [
    ["another run's input", (spec, _state, other) => Object.assign(spec, { input: other.input })],
    ["another run's settings", (spec, _state, other) => Object.assign(spec, { settings: other.settings })],
    ["another run's whole spec", (spec, _state, other) => Object.assign(spec, other)],
    ["another thread", (spec) => Object.assign(spec, { threadId: "u" })],
    ["another graph", (spec) => Object.assign(spec, { graph: { name: "other", version: "v1" } })],
    ["another kind", (spec) => Object.assign(spec, { kind: "resume" })],
    ["another residency rule", (spec) => Object.assign(spec, { residency: { regions: ["us"] } })],
    ["no residency rule", (spec) => Object.assign(spec, { residency: undefined })],
    ["no settings", (spec) => Object.assign(spec, { settings: undefined })],
    ["a plaintext input", (spec) => Object.assign(spec, { input: bytes("hello") })],
  ];

  it.each(records)("a run record with %s causes DataLoss", async (_, tamper) => {
    const { store, saver } = openStore();
    const rule = { residency: { regions: ["eu"] } };
    const { spec } = await admitRun(saver, { threadId: "t", runId: "one", ...rule });
    await admitRun(saver, { threadId: "u", runId: "two", ...rule });
    expect((await saver.getRun("one"))?.spec).toEqual(spec);
    tamper(runOf(store, "one").spec, runOf(store, "one").state, runOf(store, "two").spec);
    await expectDataLoss(saver.getRun("one"), /\b(one|two)\b/);
  });

  it("a run's error is bound to its run ID, status and code", async () => {
    const { store, saver } = openStore();
    for (const runId of ["one", "two"]) {
      const record = await admitRun(saver, { runId });
      await saver.updateRun(runId, endState(record, "failed"));
    }
    const error = { code: "Cancelled", message: "stopped" };
    expect((await saver.getRun("one"))?.state.outcome).toEqual({ checkpointId: null, error });
    const one = runOf(store, "one");
    const original = one.state;
    const sealed = (original.outcome as { error: Loose }).error;
    for (const state of [
      runOf(store, "two").state,
      { ...original, status: "cancelled" },
      { ...original, outcome: { checkpointId: null, error: { ...sealed, code: "Internal" } } },
      { ...original, outcome: { checkpointId: "c", error: sealed } },
      { ...original, outcome: { checkpointId: null, error } },
      { ...original, outcome: { checkpointId: null, error: { ...error, message: "encrypted:%%%" } } },
    ]) {
      one.state = state;
      await expectDataLoss(saver.getRun("one"), /^(?=.*error).*\bone\b/);
    }
    one.state = original;
    expect((await saver.getRun("one"))?.state.outcome).toEqual({ checkpointId: null, error });
  });

  it("a successful outcome is authenticated, so a failure cannot be turned into a success", async () => {
    const { store, saver } = openStore();
    for (const runId of ["one", "two"]) {
      const holding = await admitAndClaim(saver, { threadId: "t", runId });
      await commitStep(saver, holding, { finish: finishOf(holding) });
    }
    await saver.updateRun("failed", endState(await admitRun(saver, { runId: "failed" }), "failed"));
    const original = runOf(store, "one").state;
    const outcome = original.outcome as Loose;
    const { checkpointId } = outcome;
    expect((await saver.getRun("one"))?.state.outcome).toEqual({ checkpointId });
    for (const [runId, state] of [
      ["two", original],
      ["failed", original],
      ["failed", { ...original, outcome: { checkpointId } }],
      ["failed", { ...original, outcome: null }],
      ["one", { ...original, status: "interrupted" }],
      ["one", { ...original, outcome: { ...outcome, checkpointId: "another" } }],
      ["one", { ...original, outcome: { ...outcome, seal: 7 } }],
    ] as const) {
      runOf(store, runId).state = state;
      await expectDataLoss(saver.getRun(runId), new RegExp(`^(?=.*outcome).*${runId}`));
    }
  });
});

describe("an encrypted saver", () => {
  it("keeps the flag of a run that succeeded without changing anything", async () => {
    const { saver } = openStore();
    const holding = await admitAndClaim(saver, { runId: "skipped" });
    const outcome = { checkpointId: null, skipped: true } as const;
    await commitStep(saver, holding, { finish: { ...finishOf(holding), outcome } });
    expect((await requireRun(saver, "skipped")).state.outcome).toEqual(outcome);
  });

  it("rejects plaintext values, deltas, bodies, pending writes and run records", async () => {
    const { store, plain, saver } = openStore();
    const holding = await writeThread(plain, "plain");
    for (const work of [
      saver.get("plain", ""),
      saver.list({ threadId: "plain", limit: 1 }),
      saver.commits({ threadId: "plain", afterSeq: 0, limit: 1 }),
      saver.getRun(holding.runId),
      saver.listRuns({ threadId: "plain", limit: 1 }),
      saver.claim({ threadId: "plain", runId: holding.runId, attempt: 1, owner: "w", nonce: holding.fence.nonce }),
    ]) {
      await expect(work).rejects.toThrow(notEncrypted);
    }
    await writeThread(saver, "t");
    const { checkpoint } = editableRow(store, "t", 2);
    for (const [fields, name] of [
      [checkpoint, "body"],
      [checkpoint.values!, "b"],
      [checkpoint.changes!, "a"],
    ] as const) {
      const sealed = fields[name];
      fields[name] = bytes("plain") as never;
      await expect(saver.get("t", "")).rejects.toThrow(notEncrypted);
      fields[name] = sealed as never;
    }
    expect(await saver.get("t", "")).toBeDefined();
  });

  it("skips and logs corrupt records in a recovery listing", async () => {
    const { plain } = openStore();
    const logLines: unknown[] = [];
    const logger = { log: (...line: unknown[]) => void logLines.push(line) };
    const saver = encrypted(plain, { keys: new KeyRing([k1]), logger });
    const names = ["a", "b", "c", "d", "e", "f", "g"];
    // Some of the runs are admitted without encryption.
    for (const runId of names)
      await admitRun("bcfg".includes(runId) ? plain : saver, { runId, threadId: `of ${runId}` });
    const all: string[] = [];
    for (let after: string | undefined; ; ) {
      const page = await saver.listRuns({ statuses: ["queued"], limit: 2, ...(after === undefined ? {} : { after }) });
      all.push(...page.map(({ spec }) => spec.runId));
      if (page.length < 2) break;
      after = all.at(-1);
    }
    expect(all).toEqual(["a", "d", "e"]);
    expect(new Set(logLines.map((line) => JSON.stringify(line)))).toHaveLength(4);
    expect(logLines[0]).toEqual([
      "error",
      expect.any(String),
      { runId: "b", error: mentioning("b"), reason: "not-encrypted" },
    ]);
    await expectDataLoss(saver.getRun("b"), /\bb\b/);
    await expectDataLoss(saver.listRuns({ threadId: "of b", limit: 5 }), /\bb\b/);
    await expectDataLoss(
      saver.claim({ threadId: "of b", runId: "b", attempt: 1, owner: "w", nonce: "n".repeat(22) }),
      /\bb\b/,
    );
    await expectDataLoss(saver.listRuns({ limit: 5, strict: true }), /\bb\b/);
    // If no record decrypts, the missing key is reported as a configuration error.
    const without = encrypted(plain, { keys: new KeyRing([k2]) }).listRuns({ limit: 5 });
    await expect(without).rejects.toMatchObject({ code: "FailedPrecondition" });
    for (let count = 0; count < 100; count++) await admitRun(plain, { threadId: "more" });
    await expect(saver.listRuns({ limit: 1000 })).rejects.toThrow(notEncrypted);
  });

  it("skips a record with an unknown key unless the listing is strict", async () => {
    const { plain, saver } = openStore();
    await admitRun(encrypted(plain, { keys: new KeyRing([k2]) }), { runId: "a", threadId: "of a" });
    await admitRun(saver, { runId: "b", threadId: "of b" });
    expect((await saver.listRuns({ limit: 1 })).map(({ spec }) => spec.runId)).toEqual(["b"]);
    await expect(saver.listRuns({ limit: 5, strict: true })).rejects.toMatchObject({ code: "FailedPrecondition" });
    await expect(auditRuns(saver, 0).next()).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  it("has a distinct store identity and cannot be encrypted twice", async () => {
    const { plain, saver } = openStore();
    const { id, ...others } = await plain.identity();
    expect(await saver.identity()).toEqual({ id: `${id}+encrypted`, ...others });
    expect([saver.kind, saver.shared]).toEqual(["memory", false]);
    const piecesPerReadOf = (piecesPerRead?: number) =>
      compressed(encrypted(Object.assign(new MemorySaver(), { piecesPerRead }), { keys: new KeyRing([k1]) }))
        .piecesPerRead;
    expect([piecesPerReadOf(), piecesPerReadOf(20)]).toEqual([undefined, 20]);
    expect(() => encrypted(saver, { keys: new KeyRing([k1]) })).toThrow(invalidField("saver", "encrypted()"));
    expect(() => encrypted(plain, { keys: { current: "k1" } as never })).toThrow(invalidField("keys"));
  });

  it("wraps every Saver method", () => {
    const calls = Object.getOwnPropertyNames(MemorySaver.prototype).sort();
    expect(calls.length).toBeGreaterThan(20);
    expect(calls.filter((name) => !(name in TransformedSaver.prototype))).toEqual([]);
  });

  it("encrypts the caller, key and trace baggage, but not the fields that the store needs", async () => {
    const { plain, saver } = openStore();
    const overrides: Partial<RunSpec> = {
      runId: "r",
      settings: bytes("settings"),
      caller: "ada@example.org",
      key: "ada and partners",
      trace: { traceparent: "00-1-2-01", tracestate: "vendor=secret", baggage: "user=secret" },
      residency: { regions: ["eu"] },
      deadlineMs: 5,
    };
    const { spec } = await admitRun(saver, overrides);
    expect(spec).toEqual(newSpec({ ...overrides, threadId: spec.threadId }));
    const raw = (await requireRun(plain, "r")).spec;
    expect(JSON.stringify(raw)).not.toMatch(/ada|secret/);
    expect(raw).toMatchObject({ residency: overrides.residency, deadlineMs: 5, trace: { traceparent: "00-1-2-01" } });
    expect((await saver.getRun("r"))?.spec).toEqual(spec);
  });
});

describe("the stored input hash", () => {
  it("is keyed, and differs between runs with the same input", async () => {
    const { plain, saver } = openStore();
    for (const runId of ["one", "two"]) await admitRun(saver, { runId, inputHash: "the hash of yes" });
    const hashes = await Promise.all(
      ["one", "two"].map(async (runId) => (await requireRun(plain, runId)).spec.inputHash),
    );
    for (const hash of hashes) expect(hash).toMatch(/^k1:[0-9a-f]{64}$/);
    expect(hashes[0]).not.toBe(hashes[1]);
    expect((await requireRun(saver, "one")).spec.inputHash).toBe("the hash of yes");
  });

  it("still identifies a repeated run after key rotation", async () => {
    const { plain, saver } = openStore(k1);
    const spec = newSpec({ runId: "r", inputHash: "a" });
    const admission = { spec, coordinator: null, whenBusy: "enqueue" } as const;
    const { record } = await saver.admit(admission);
    for (const keys of [[k1], [k2, k1], [k1, k2]]) {
      const again = encrypted(plain, { keys: new KeyRing(keys) });
      expect(await again.admit(admission)).toEqual({ record, created: false });
      const other = again.admit({ ...admission, spec: { ...spec, inputHash: "b" } });
      await expect(other).rejects.toMatchObject({ code: "AlreadyExists" });
    }
    const without = encrypted(plain, { keys: new KeyRing([k2]) });
    await expect(without.admit(admission)).rejects.toMatchObject({ code: "AlreadyExists" });
  });
});

describe("key rotation", () => {
  it("old data is read with the old key, new data is written with the new one", async () => {
    const { plain, saver, store } = openStore(k1);
    const holding = await writeThread(saver, "t");
    const rotated = encrypted(plain, { keys: new KeyRing([k2, k1]) });
    expect(text((await rotated.get("t", ""))?.checkpoint.values.a)).toBe("a1");
    await commitStep(rotated, holding, { values: { b: bytes("b3") } });
    const read = (await rotated.get("t", ""))!.checkpoint;
    expect([text(read.values.a), text(read.values.b)]).toEqual(["a1", "b3"]);
    const idIn = (sealed: unknown) => String.fromCharCode(...(sealed as Uint8Array).subarray(2, 4));
    expect(idIn(editableRow(store, "t", 3).checkpoint.values!.b)).toBe("k2");
    expect(idIn(editableRow(store, "t", 2).checkpoint.values!.b)).toBe("k1");
    for (const [keys, missing] of [
      [[k2], "k1"],
      [[k1], "k2"],
    ] as const) {
      const error = encrypted(plain, { keys: new KeyRing(keys) }).get("t", "");
      await expect(error).rejects.toMatchObject({
        code: "FailedPrecondition",
        details: { key: missing },
      });
    }
  });
});

describe("a thread copy", () => {
  it("is re-encrypted for its destination's key and thread ID, also from a pruned plaintext source", async () => {
    const from = new MemorySaver();
    const graph = { a: bytes("a1"), b: bytes("b1") };
    const holding = await admitAndClaim(from, { threadId: "t", runId: "r" });
    await commitStep(from, holding, { values: graph });
    await commitStep(from, holding, { values: { b: bytes("b2") } });
    await commitStep(from, holding, { values: { b: bytes("b3") }, finish: finishOf(holding) });
    // The value of `a` remains in a commit whose checkpoint is pruned.
    expect(await from.prune({ threadId: "t" })).toBe(2);
    const first = openStore(k1);
    await copyThread(from, "t", { to: first.saver });
    const second = openStore(k2);
    await copyThread(first.saver, "t", { to: second.saver, threadId: "u" });
    await copyThread(second.saver, "u", { threadId: "v" });
    for (const [saver, threadId] of [
      [first.saver, "t"],
      [second.saver, "u"],
      [second.saver, "v"],
    ] as const) {
      const { values } = (await saver.get(threadId, ""))!.checkpoint;
      expect([text(values.a), text(values.b)]).toEqual(["a1", "b3"]);
    }
    expect((await second.plain.get("u", ""))!.checkpoint.values.a).not.toEqual(graph.a);
  });
});

describe("the order of writes", () => {
  /** Records the order of writes, and fails the write of the task named "refused". */
  class RecordingSaver extends MemorySaver {
    readonly seen: string[] = [];
    override async putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
      this.seen.push(...batch.flatMap(({ writes }) => writes.map(({ taskId }) => taskId)));
      if (this.seen.at(-1) === "refused") throw new AgentmaticError("Unavailable", "out of reach");
      return super.putWrites(batch);
    }
  }

  it("is preserved regardless of encryption time, and one failure does not affect the others", async () => {
    const inner = new RecordingSaver();
    const saver = encrypted(inner, { keys: new KeyRing([k1]) });
    const holding = await admitAndClaim(saver);
    await commitStep(saver, holding);
    const write = (taskId: string, size: number) =>
      saver.putWrites([
        { fence: holding.fence, writes: [taskWrites(holding, taskId, { data: new Uint8Array(size) })] },
      ]);
    const names = ["big", "small", "refused", "big again", "last"];
    const sizes = [16_000_000, 1, 1, 12_000_000, 1];
    const results = await Promise.allSettled(names.map((name, index) => write(name, sizes[index]!)));
    expect(inner.seen).toEqual(names);
    expect(results.map(({ status }) => status)).toEqual([
      "fulfilled",
      "fulfilled",
      "rejected",
      "fulfilled",
      "fulfilled",
    ]);
    // These commits are pipelined: the second does not wait for the first.
    const commits = [nextCommit(holding, { values: { a: new Uint8Array(16_000_000) } })];
    advanceHead(holding, commits[0]!);
    commits.push(nextCommit(holding, { values: { a: bytes("small") }, finish: finishOf(holding) }));
    const written = await Promise.all(commits.map((commit) => saver.commit([commit])));
    expect(written).toEqual([[{ ok: true }], [{ ok: true }]]);
  });
});

it("encrypts a child's call key, which is a plain hash of its input", async () => {
  const { plain, saver } = openStore();
  const parent = { threadId: "t", runId: "r", depth: 1 };
  const { spec } = await admitRun(saver, { parent: { ...parent, callKey: "guessable.0" } });

  expect((await requireRun(plain, spec.runId)).spec.parent).toEqual(parent);
  expect((await requireRun(saver, spec.runId)).spec.parent).toEqual({ ...parent, callKey: "guessable.0" });
});
