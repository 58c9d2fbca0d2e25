/** Behaviour specific to SQLite: options, file handling and group commit. */
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { openDatabase } from "../../../../adapters/sqlite/connection/driver.ts";
import { SqliteSaver, type SqliteSaverOptions, writeLockHeld } from "../../../../adapters/sqlite/mod.ts";
import type { RunSpec } from "../../../../src/run/run-record.ts";
import type { Commit, Fence } from "../../../../src/storage/checkpoint/saver.ts";
import { storeFormat as format } from "../../../../src/storage/checkpoint/store-format.ts";
import { admitAndClaim, admitRun, nextCommit } from "../../../../src/testing/conformance/fixtures.ts";
import { createDataDirectory } from "../../../support/data-directory.ts";
import { errorWith, invalidBecause, invalidField } from "../../../support/error-matchers.ts";
import { restoreEnvironment } from "../../../support/runner/environment.ts";

let folder: string;
let path: string;
let stores: SqliteSaver[];

beforeEach(async () => {
  folder = createDataDirectory("sqlite");
  path = join(folder, "store.db");
  stores = [];
});

afterEach(async () => {
  for (const store of stores) await store.close();
  await rm(folder, { recursive: true, force: true });
});

function createSaver(options: Partial<SqliteSaverOptions> = {}): SqliteSaver {
  const store = new SqliteSaver({ path, ...options });
  stores.push(store);
  return store;
}

async function openSaver(options: Partial<SqliteSaverOptions> = {}): Promise<SqliteSaver> {
  const store = createSaver(options);
  await store.setup();
  return store;
}

function specOf(threadId: string): RunSpec {
  return {
    runId: `run-${threadId}`,
    threadId,
    kind: "input",
    graph: { name: "test", version: "1" },
    input: new Uint8Array([1]),
    inputHash: "same",
    correlationId: "test",
    maxSteps: 10,
    maxAttempts: 3,
    createdAtMs: 0,
  };
}

async function claimThread(store: SqliteSaver, threadId: string): Promise<Fence> {
  await store.admit({ spec: specOf(threadId), coordinator: null, whenBusy: "reject" });
  const request = { threadId, runId: `run-${threadId}`, attempt: 1, owner: "worker", nonce: "n".repeat(22) };
  return (await store.claim(request)).fence;
}

function commitOf(fence: Fence, seq: number): Commit {
  const { threadId } = fence;
  return {
    fence,
    expectedHead: seq === 1 ? null : `${threadId}-${seq - 1}`,
    commitId: `${threadId}-${seq}`,
    seq,
    checkpoint: {
      ns: "",
      checkpointId: `${threadId}-${seq}`,
      parentId: seq === 1 ? null : `${threadId}-${seq - 1}`,
      runId: `run-${threadId}`,
      step: seq,
      versions: { value: seq },
      values: { value: new Uint8Array([seq]) },
      body: new Uint8Array(),
    },
  };
}

describe("configuration", () => {
  test("parses URLs and rejects invalid ones", () => {
    expect(SqliteSaver.fromUrl("sqlite:./a.db").path).toBe(join(process.cwd(), "a.db"));
    expect(SqliteSaver.fromUrl("sqlite:///var/x%20y.db?region=eu-west-1&zone=eu").path).toBe("/var/x y.db");
    expect(SqliteSaver.fromUrl("sqlite:/var/a.db").path).toBe("/var/a.db");
    for (const [url, text] of [
      ["postgres://host/db", "sqlite:"],
      ["sqlite:", "sqlite:"],
      ["sqlite:a.db?zoen=eu", '"zoen"'],
      ["sqlite:a%zz.db", "%"],
    ] as const) {
      expect(() => SqliteSaver.fromUrl(url), url).toThrow(invalidField("store", text));
    }
    expect(() => SqliteSaver.fromUrl("sqlite://host/a.db")).toThrow(invalidBecause("store", "has-host"));
  });

  test("takes the zone and region from the URL", async () => {
    const store = SqliteSaver.fromUrl(`sqlite://${path}?region=eu-west-1&zone=eu`);
    stores.push(store);
    await store.setup();
    expect(await store.identity()).toMatchObject({ zone: "eu", region: "eu-west-1", format });
  });

  test("takes the path from the environment", () => {
    const originalEnv = { ...process.env };
    try {
      delete process.env.AGENTMATIC_SQLITE_PATH;
      delete process.env.AGENTMATIC_STORE;
      expect(() => SqliteSaver.fromEnv()).toThrow(invalidField("AGENTMATIC_SQLITE_PATH"));
      process.env.AGENTMATIC_STORE = "sqlite:///var/b.db";
      expect(SqliteSaver.fromEnv().path).toBe("/var/b.db");
      process.env.AGENTMATIC_SQLITE_PATH = "/var/c.db";
      expect(SqliteSaver.fromEnv().path).toBe("/var/c.db");
    } finally {
      restoreEnvironment(originalEnv);
    }
  });

  test("rejects invalid options", () => {
    expect(() => new SqliteSaver({ path: "" })).toThrow(errorWith("InvalidArgument", { field: "path" }));
    expect(() => new SqliteSaver({ path: ":memory:" })).toThrow(errorWith("InvalidArgument", { field: "path" }));
    expect(() => new SqliteSaver({ path, busyTimeoutMs: Number.NaN })).toThrow(
      errorWith("InvalidArgument", { field: "busyTimeoutMs" }),
    );
    expect(() => new SqliteSaver({ path, synchronous: "off" as "full" })).toThrow(
      errorWith("InvalidArgument", { field: "synchronous" }),
    );
  });

  test("rejects a missing file, a missing directory and a file that is not a database", async () => {
    await expect(createSaver().identity()).rejects.toMatchObject({ code: "FailedPrecondition" });
    await expect(createSaver({ path: join(folder, "no", "x.db") }).setup()).rejects.toThrow(
      errorWith("FailedPrecondition", {}, join(folder, "no")),
    );
    await writeFile(
      path,
      "this is a text and not a database, and long enough that SQLite looks at all of it".repeat(20),
    );
    await expect(createSaver().setup()).rejects.toMatchObject({ code: "FailedPrecondition" });
    await expect(createSaver().beat("a")).rejects.toMatchObject({ code: "FailedPrecondition" });
  });
});

describe("setup and identity", () => {
  test("concurrent first setups create one store", async () => {
    const all = await Promise.all(Array.from({ length: 20 }, () => openSaver()));
    const ids = await Promise.all(all.map(async (store) => (await store.identity()).id));
    expect(new Set(ids).size).toBe(1);
  });

  test("rejects a different zone or region, and defaults to the stored ones", async () => {
    await openSaver({ zone: "eu", region: "eu-west-1" });
    expect(await (await openSaver()).identity()).toMatchObject({ zone: "eu", region: "eu-west-1" });
    for (const other of [{ region: "us-east-1" }, { zone: "us" }, { region: "" }]) {
      const store = createSaver(other);
      const [field, given] = Object.entries(other)[0]!;
      const failure = await store.setup().catch((error: unknown) => error);
      expect(failure).toMatchObject({ code: "FailedPrecondition", details: { field, given } });
      expect(String(failure)).toContain(field === "zone" ? `"eu"` : `"eu-west-1"`);
      await expect(store.getRun("eu::x")).rejects.toMatchObject({ code: "FailedPrecondition" });
    }
  });

  test("rejects a newer format without changing the file", async () => {
    await openSaver();
    const db = new DatabaseSync(path);
    const newer = String(format + 1);
    db.exec(`UPDATE agentmatic_meta SET value = '${newer}' WHERE name = 'format'`);
    await expect(createSaver().setup()).rejects.toMatchObject({ code: "FailedPrecondition" });
    await expect(createSaver().beat("a")).rejects.toThrow(
      errorWith("FailedPrecondition", { reason: "newer-format", format: format + 1 }),
    );
    expect(db.prepare("SELECT value FROM agentmatic_meta WHERE name = 'format'").get()).toMatchObject({ value: newer });
    db.close();
  });

  test("shares a file with the application's tables", async () => {
    const db = new DatabaseSync(path);
    db.exec("CREATE TABLE threads (mine TEXT); INSERT INTO threads VALUES ('kept')");
    const store = await openSaver();
    expect(await store.beat("a")).toBe(1);
    expect(db.prepare("SELECT mine FROM threads").get()).toMatchObject({ mine: "kept" });
    db.close();
  });

  test("enables WAL mode", async () => {
    await openSaver();
    const db = new DatabaseSync(path);
    expect(db.prepare("PRAGMA journal_mode").get()).toMatchObject({ journal_mode: "wal" });
    db.close();
  });
});

describe("writes", () => {
  test("concurrent commits of 64 threads share transactions", async () => {
    let transactions = 0;
    const store = await openSaver({ inTransaction: () => transactions++ });
    const fences = await Promise.all(Array.from({ length: 64 }, (_, index) => claimThread(store, `t${index}`)));
    transactions = 0;
    for (const seq of [1, 2, 3]) {
      const results = await Promise.all(fences.map((fence) => store.commit([commitOf(fence, seq)])));
      expect(results.every(([result]) => result?.ok)).toBe(true);
    }
    // A stalled machine may split a batch.
    expect(transactions).toBeLessThan(10);
  });

  test("rolls back an entry that SQLite rejects without failing its batch", async () => {
    const store = await openSaver();
    const fences = await Promise.all(["a", "b", "c"].map((name) => claimThread(store, name)));
    const batch = fences.map((fence) => commitOf(fence, 1));
    const broken = batch[1]!.checkpoint!;
    // The column type check fails only after the thread's head has been updated.
    batch[1] = { ...batch[1]!, checkpoint: { ...broken, body: "text" as unknown as Uint8Array } };
    const results = await store.commit(batch);
    expect(results.map(({ ok }) => ok)).toEqual([true, false, true]);
    expect(results[1]).toMatchObject({ error: { code: "Internal" } });
    expect(await store.head("b")).toBeUndefined();
    expect(await store.list({ threadId: "b", limit: 10 })).toEqual([]);
    expect((await store.get("c", ""))?.checkpoint.values.value).toEqual(new Uint8Array([1]));
    expect(await store.commit([commitOf(fences[1]!, 1)])).toEqual([{ ok: true }]);
  });

  test("rejects strings with NUL or a lone surrogate, naming the field", async () => {
    const store = await openSaver();
    const fence = await claimThread(store, "a");
    const write = {
      ns: "",
      checkpointId: "c",
      taskId: "t\0u",
      path: "p",
      kind: "done",
      data: new Uint8Array(),
    } as const;
    const results = await store.putWrites([
      { fence, writes: [write] },
      { fence, writes: [{ ...write, taskId: "t" }] },
    ]);
    expect(results[0]).toMatchObject({
      ok: false,
      error: { code: "InvalidArgument", details: { field: "writes.taskId" } },
    });
    expect(results[1]).toEqual({ ok: true });
    const commit = commitOf(fence, 1);
    const odd = { ...commit, checkpoint: { ...commit.checkpoint!, checkpointId: "c\uD800" } };
    expect((await store.commit([odd]))[0]).toMatchObject({ error: { details: { field: "checkpoint.checkpointId" } } });
  });

  test("limits the write queue", async () => {
    const store = await openSaver();
    await store.beat("first");
    const all = await Promise.allSettled(Array.from({ length: 10_050 }, () => store.beat("m")));
    const rejected = all.filter((result) => result.status === "rejected");
    expect(rejected.length).toBe(50);
    expect(rejected[0]).toMatchObject({ reason: { code: "ResourceExhausted" } });
    expect(await store.beat("m")).toBe(10_001);
  });

  test("close() waits for pending writes and rejects later ones", async () => {
    const store = await openSaver();
    const pending = Promise.all([store.beat("a"), store.beat("a")]);
    await Promise.resolve();
    const closing = store.close();
    expect(await pending).toEqual([1, 2]);
    await closing;
    await store.close();
    await expect(store.beat("a")).rejects.toMatchObject({ code: "Unavailable" });
    expect(await (await openSaver()).members()).toEqual([{ id: "a", beat: 2 }]);
  });

  test("reports a corrupt value as DataLoss", async () => {
    const store = await openSaver();
    const fence = await claimThread(store, "a");
    await store.commit([commitOf(fence, 1), commitOf(fence, 2)]);
    const db = new DatabaseSync(path);
    db.exec("UPDATE agentmatic_checkpoints SET changed = substr(changed, 1, 12) WHERE seq = 2");
    await expect(store.get("a", "")).rejects.toMatchObject({ code: "DataLoss" });
    db.exec("UPDATE agentmatic_checkpoints SET versions = '{\"value\":7}' WHERE seq = 1");
    await expect(store.get("a", "", "a-1")).rejects.toMatchObject({ code: "DataLoss" });
    db.close();
  });
});

describe("P20: stuck lock detection", () => {
  test("does not mistake its own pause for a stuck lock holder", async () => {
    await openSaver();
    const holder = await openDatabase(path);
    holder.exec("BEGIN IMMEDIATE");
    let now = 0;
    let polls = 0;
    const ports = {
      clock: { monotonicMs: () => now, wallMs: () => 0 },
      timers: {
        after(_: number, run: () => void) {
          // Simulates a one-minute machine pause, after which the holder resumes just after the watcher.
          now += 60_000;
          if (++polls === 2) holder.exec("COMMIT");
          setImmediate(run);
          return () => {};
        },
      },
    };
    expect(await writeLockHeld(path, { forMs: 300, ports })).toBe(false);
    holder.exec("BEGIN IMMEDIATE");
    expect(await writeLockHeld(path, { forMs: 300, ports })).toBe(true);
    holder.close();
  });

  test("reports a missing file as an error instead of a free lock", async () => {
    await expect(writeLockHeld(join(folder, "no", "x.db"), { forMs: 1 })).rejects.toMatchObject({
      code: "Unavailable",
    });
  });
});

test("rejects a NaN timestamp, which would prevent expiry", async () => {
  const store = createSaver();
  await store.setup();
  await expect(admitRun(store, { createdAtMs: Number.NaN })).rejects.toMatchObject(invalidField("createdAtMs"));
  const commit = nextCommit(await admitAndClaim(store));
  const results = await store.commit([{ ...commit, checkpoint: { ...commit.checkpoint!, atMs: Number.NaN } }]);
  expect(results).toMatchObject([{ ok: false, error: invalidField("checkpoint.atMs") }]);
  expect(await store.commit([commit])).toEqual([{ ok: true }]);
});
