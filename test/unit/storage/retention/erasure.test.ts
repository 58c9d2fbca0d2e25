/** Checks in the store's raw files and tables that erasure removes one tenant's or caller's data and nothing else. */
import { readFileSync } from "node:fs";
import postgres from "postgres";
import { afterEach, describe, expect, it, vi } from "vitest";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import type { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { DocumentCollection } from "../../../../src/scheduler/documents/document-collection.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { encrypted, erase, KeyRing } from "../../../../src/storage/savers.ts";
import { copyThread, exportThread, importThread } from "../../../../src/storage/transfer/mod.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { harness as sqlite } from "../../../integration/conformance/sqlite.ts";
import { errorWith, mentioning } from "../../../support/error-matchers.ts";
import { createDatabase } from "../../../support/postgres.ts";

const region = "eu-west-1";
const marker = "MARKER-7f3a";
const closers: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
});

/** A store, and a way to read its raw files or tables. */
interface InspectableStore {
  readonly saver: Saver;
  readonly raw: () => Promise<string>;
}

async function inMemory(): Promise<InspectableStore> {
  return { saver: new MemorySaver({ store: new MemoryStore(), region }), raw: async () => "" };
}

async function inSqlite(): Promise<InspectableStore> {
  const context = await sqlite.create();
  closers.push(() => context.dispose());
  const saver = (await context.open({ region })) as SqliteSaver;
  const files = () => [saver.path, `${saver.path}-wal`].map((path) => readFileSync(path, "latin1"));
  return { saver, raw: async () => files().join("") };
}

async function inPostgres(): Promise<InspectableStore> {
  const url = await createDatabase();
  const saver = PostgresSaver.fromUrl(url, { region });
  await saver.setup();
  const sql = postgres(url, { max: 1, onnotice: () => {} });
  closers.push(
    () => sql.end(),
    () => saver.close(),
  );
  const raw = async () => {
    const tables =
      await sql`SELECT schemaname, tablename FROM pg_tables WHERE schemaname NOT LIKE 'pg\\_%' AND schemaname <> 'information_schema'`;
    const rows = tables.map(
      ({ schemaname, tablename }) => sql`SELECT t::text AS row FROM ${sql(schemaname)}.${sql(tablename)} t`,
    );
    const texts = (await Promise.all(rows)).flat().map(({ row }) => String(row));
    const bytes = (_: string, digits: string) => Buffer.from(digits, "hex").toString("latin1");
    return texts.map((text) => text.replace(/\\x([0-9a-f]+)/g, bytes)).join("\n");
  };
  return { saver, raw };
}

/** Stores a run for each of two callers, with every kind of related document. */
async function fill(saver: Saver): Promise<void> {
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("echo", ({ text }) => ({ text: `${text}!` }))
    .addEdge(START, "echo")
    .compile({ name: "echo", checkpointer: saver, region });
  for (const [caller, text] of [
    ["user-42", marker],
    ["user-7", "other"],
  ] as const) {
    const of = (what: string) => `acme/${what}-of-${caller === "user-42" ? "one" : "two"}`;
    await graph.invoke({ text }, { threadId: of("t"), runId: of("r"), caller, residency: "eu" });
    await new DocumentCollection(saver, systemPorts, "webhook").put(of("r"), { url: text }, null);
    await new DocumentCollection(saver, systemPorts, "evidence").put(of("r"), { entries: text }, null);
    const run = { graph: "echo", input: text, context: { caller } };
    await new DocumentCollection(saver, systemPorts, "schedule").put(of("s"), { run }, null);
  }
}

async function documentsOf(saver: Saver): Promise<readonly string[]> {
  const prefixes = ["schedule/", "webhook/", "evidence/", "residency/", "erasure/"];
  const pages = await Promise.all(prefixes.map((prefix) => saver.listDocuments({ prefix, limit: 100 })));
  return pages.flat().map(({ key }) => key);
}

async function queueRun(saver: Saver, threadId: string): Promise<void> {
  const graph = { name: "echo", version: "1" };
  const what = { runId: "waiting", threadId, graph, kind: "input", input: new Uint8Array([1]) } as const;
  const spec = buildRunSpec({ ...what, context: { caller: "user-42" } }, systemPorts);
  await saver.admit({ spec, coordinator: null, whenBusy: "enqueue" });
}

describe.each([
  ["SQLite", inSqlite],
  ["Postgres", inPostgres],
] as const)("%s", (_, make) => {
  it("leaves no trace of an erased caller", async () => {
    const { saver, raw } = await make();
    await fill(saver);
    expect(await raw()).toContain(marker);
    const subject = { caller: "user-42" };
    const all = { threads: 1, runs: 1, documents: 4, mentions: [] };
    expect(await erase(saver, subject, { dryRun: true })).toEqual(all);
    expect(await raw()).toContain(marker);
    expect(await erase(saver, subject)).toEqual(all);
    expect(await raw()).not.toContain(marker);
    expect(await raw()).not.toContain("user-42");
    expect(await raw()).toContain("user-7");
    expect(await saver.threads({ limit: 10 })).toEqual(["acme/t-of-two"]);
    expect(await documentsOf(saver)).toHaveLength(4);
    expect(await erase(saver, subject)).toEqual({ ...all, threads: 0, runs: 0, documents: 0 });
  });
});

it("removes nothing while a run is unfinished, unless cancel is set", async () => {
  const { saver } = await inMemory();
  await fill(saver);
  await queueRun(saver, "acme/t-of-one");
  const before = await documentsOf(saver);
  await expect(erase(saver, { caller: "user-42" })).rejects.toMatchObject({
    code: "ThreadBusy",
    message: mentioning("waiting", "queued"),
  });
  expect(await documentsOf(saver)).toEqual(before);
  expect(await erase(saver, { caller: "user-42" }, { cancel: true })).toMatchObject({ threads: 1, runs: 2 });
  expect(await saver.getRun("waiting")).toBeUndefined();
});

it("erases everything under a tenant's prefix, for all callers", async () => {
  const { saver } = await inMemory();
  await fill(saver);
  await queueRun(saver, "acme-labs/t");
  expect(await erase(saver, { tenant: "acme" })).toMatchObject({ threads: 2, runs: 2, documents: 8 });
  expect(await documentsOf(saver)).toEqual([]);
  expect((await saver.listRuns({ limit: 10 })).map(({ spec }) => spec.runId)).toEqual(["waiting"]);
});

it("erases a thread whose ID has the maximum length", async () => {
  const { saver } = await inMemory();
  const threadId = `acme/${"t".repeat(251)}`;
  await queueRun(saver, threadId);
  expect(await erase(saver, { tenant: "acme" }, { cancel: true })).toMatchObject({ threads: 1, runs: 1 });
});

it("reports other callers' runs that mention the erased caller", async () => {
  const { saver } = await inMemory();
  await fill(saver);
  const { mentions } = await erase(saver, { caller: "user-7" });
  expect(mentions).toEqual([]);
  await queueRun(saver, "about-user-7");
  expect((await erase(saver, { caller: "user-7" })).mentions).toEqual(["run waiting"]);
});

it("a retry completes an erasure interrupted at any write, and no thread outlives its residency rule", async () => {
  let crashPoint = 0;
  for (let completed = false; !completed; crashPoint++) {
    const { saver } = await inMemory();
    await fill(saver);
    let left = crashPoint;
    const crashing = new Proxy(saver, {
      get(target, name) {
        const value: unknown = Reflect.get(target, name, target);
        if (typeof value !== "function") return value;
        if (!/^(delete|put|update)/.test(String(name))) return value.bind(target);
        return async (...args: unknown[]) => {
          if (left-- === 0) throw new Error("cut off");
          return await value.apply(target, args);
        };
      },
    });
    completed = await erase(crashing, { caller: "user-42" }).then(
      () => true,
      () => false,
    );
    const keys = await documentsOf(saver);
    if (await saver.head("acme/t-of-one")) expect(keys).toContain("residency/acme/t-of-one");
    await erase(saver, { caller: "user-42" });
    expect((await documentsOf(saver)).filter((key) => !key.endsWith("-of-two"))).toEqual([]);
    expect(await saver.threads({ limit: 10 })).toEqual(["acme/t-of-two"]);
  }
  expect(crashPoint).toBeGreaterThan(6);
});

describe("erasure never reports success while data may remain", () => {
  const mia = { caller: "mia" };
  const withKey = (saver: Saver, byte: number) =>
    encrypted(saver, { keys: new KeyRing([{ id: "k", key: new Uint8Array(32).fill(byte) }]) });
  const runAs = (checkpointer: Saver, threadId: string, caller: string) =>
    new StateGraph({ text: Annotation<string>() })
      .addNode("echo", () => ({}))
      .addEdge(START, "echo")
      .compile({ checkpointer })
      .invoke({ text: "hi" }, { threadId, caller });

  it("fails on a run that cannot be decrypted, after erasing the others", async () => {
    const store = new MemorySaver();
    await runAs(withKey(store, 1), "read", "mia");
    await runAs(withKey(store, 2), "unread", "mia");
    await expect(erase(withKey(store, 1), mia, { dryRun: true })).rejects.toMatchObject({ code: "DataLoss" });
    await expect(erase(withKey(store, 1), mia)).rejects.toMatchObject({ code: "DataLoss" });
    expect(await store.threads({ limit: 10 })).toEqual(["unread"]);
  });

  it("fails when the first run's key is retired, after erasing the others", async () => {
    const store = new MemorySaver();
    const retired = encrypted(store, { keys: new KeyRing([{ id: "old", key: new Uint8Array(32) }]) });
    await admitRun(retired, { runId: "!first", threadId: "old" });
    await runAs(withKey(store, 1), "t", "mia");
    await expect(erase(withKey(store, 1), mia)).rejects.toMatchObject({ code: "FailedPrecondition" });
    expect(await store.threads({ limit: 10 })).toEqual([]);
  });

  it.each(["schedule/a", "thread/a", "item/a", "timer/0.a"])(
    "fails on a corrupt %s, after erasing the rest",
    async (key) => {
      const store = Object.assign(new MemorySaver(), { scrub: vi.fn(async () => {}) });
      await store.putDocument({ key, version: "1", expected: null, value: Uint8Array.of(1) });
      await runAs(store, "t", "mia");
      await expect(erase(store, mia)).rejects.toMatchObject({ code: "DataLoss" });
      expect(await store.threads({ limit: 10 })).toEqual([]);
      expect(store.scrub).toHaveBeenCalled();
    },
  );

  it("fails on an encrypted store that was opened without keys", async () => {
    const store = new MemorySaver();
    await runAs(withKey(store, 1), "t", "mia");
    await expect(erase(store, mia)).rejects.toThrow(errorWith("FailedPrecondition", {}, "AGENTMATIC_ENCRYPTION_KEYS"));
  });

  it("erases copied and imported threads too", async () => {
    const [first, second, third] = [new MemorySaver(), new MemorySaver(), new MemorySaver()];
    await runAs(first, "both", "mia");
    for (const threadId of ["both", "other"]) {
      await runAs(first, threadId, "bob");
      await copyThread(first, threadId, { to: second });
      await importThread(third, exportThread(second, threadId));
    }
    for (const saver of [second, third]) {
      expect(await erase(saver, mia)).toMatchObject({ threads: 1, mentions: [] });
      expect(await saver.threads({ limit: 10 })).toEqual(["other"]);
    }
  });
});

it("keeps another caller's documents when a run and a thread have the same ID", async () => {
  const saver = new MemorySaver({ region });
  const graph = new StateGraph({ text: Annotation<string>() })
    .addNode("echo", () => ({}))
    .addEdge(START, "echo")
    .compile({ checkpointer: saver, region });
  await graph.invoke({}, { threadId: "1", runId: "2", caller: "mia", residency: "eu" });
  await graph.invoke({}, { threadId: "2", runId: "1", caller: "noah", residency: "eu" });
  await erase(saver, { caller: "mia" });
  expect(await documentsOf(saver)).toEqual(["evidence/1", "residency/2"]);
});
