// Imports databases written by LangGraph.js's own checkpointers, and continues their threads.
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync, type SQLInputValue } from "node:sqlite";
import { pathToFileURL } from "node:url";
import { inspect } from "node:util";
import { type BaseCheckpointSaver, type CheckpointTuple, Command, type StateSnapshot } from "@langchain/langgraph";
import postgres from "postgres";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { keysPerPage, rowsPerPage } from "../../../adapters/langgraph/import/checkpoint-key-pages.ts";
import { AgentmaticSaver, importThreads, openSource } from "../../../adapters/langgraph/mod.ts";
import { openStore } from "../../../adapters/open-store/open-store-from-url.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { bundled } from "../../support/bundle.ts";
import { createDataDirectory } from "../../support/data-directory.ts";
import { startPgBouncer } from "../../support/postgres/pgbouncer.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run } from "../../support/process.ts";
import { isLong, sampled } from "../../support/seed.ts";
import { requirePackages } from "../../support/tools.ts";
import { chainGraph, featureGraph } from "./sample-graphs.ts";

interface SourceDatabase {
  readonly url: string;
  readonly checkpointer: BaseCheckpointSaver;
  execute(sql: string): unknown;
  close(): Promise<void>;
}

const command = bundled("bin/agentmatic.ts");

let folder: string;
const resources: { close(): Promise<void> }[] = [];

beforeEach(() => {
  folder = createDataDirectory("import");
});

afterEach(async () => {
  for (const resource of resources.splice(0)) await resource.close();
  await rm(folder, { recursive: true, force: true });
});

async function importLangGraphPackage(name: string): Promise<Record<string, unknown>> {
  const path = join(requirePackages("langgraph"), "@langchain", name, "dist", "index.js");
  return (await import(pathToFileURL(path).href)) as Record<string, unknown>;
}

async function createPostgresSource(): Promise<SourceDatabase> {
  const { PostgresSaver } = (await importLangGraphPackage("langgraph-checkpoint-postgres")) as {
    PostgresSaver: {
      fromConnString(url: string): BaseCheckpointSaver & { setup(): Promise<void>; end(): Promise<void> };
    };
  };
  const url = await createDatabase();
  const checkpointer = PostgresSaver.fromConnString(url);
  await checkpointer.setup();
  const execute = (statement: string) => {
    const sql = postgres(url, { max: 1 });
    return sql.unsafe(statement).finally(() => sql.end());
  };
  return { url, checkpointer, execute, close: () => checkpointer.end() };
}

/** Runs LangGraph's SqliteSaver on node:sqlite, because its own driver needs a native build. */
async function createSqliteSource(): Promise<SourceDatabase> {
  const { SqliteSaver } = (await importLangGraphPackage("langgraph-checkpoint-sqlite")) as {
    SqliteSaver: new (database: unknown) => BaseCheckpointSaver;
  };
  const path = join(folder, "theirs.db");
  const database = new DatabaseSync(path);
  const bound = (values: unknown[]) => values.map((value) => (value ?? null) as SQLInputValue);
  const driver = {
    pragma: (text: string) => database.exec(`PRAGMA ${text}`),
    exec: (sql: string) => database.exec(sql),
    prepare(sql: string) {
      const statement = database.prepare(sql);
      return {
        get: (...values: unknown[]) => statement.get(...bound(values)),
        all: (...values: unknown[]) => statement.all(...bound(values)),
        run: (...values: unknown[]) => statement.run(...bound(values)),
      };
    },
    transaction: (body: (...args: unknown[]) => unknown) => body,
  };
  return {
    url: `sqlite:${path}`,
    checkpointer: new SqliteSaver(driver),
    execute: driver.exec,
    close: async () => database.close(),
  };
}

const threadConfig = (threadId: string) => ({ configurable: { thread_id: threadId } });

/** Creates a finished and forked thread, one interrupted in a subgraph, and one resumed from that interrupt. */
async function seedThreads(checkpointer: BaseCheckpointSaver): Promise<void> {
  const graph = chainGraph(checkpointer, "1");
  await graph.invoke({ log: ["in"] }, threadConfig("done"));
  await graph.invoke({ log: ["more"] }, threadConfig("done"));
  const states = await history(checkpointer, "done");
  await chainGraph(checkpointer, "fork").invoke(null, states.find(({ next }) => next[0] === "b")!.config);
  await featureGraph(checkpointer).invoke({ log: ["in"] }, threadConfig("waits"));
  await featureGraph(checkpointer).invoke({ log: ["in"] }, threadConfig("answered"));
  await featureGraph(checkpointer).invoke(new Command({ resume: "yes" }), threadConfig("answered"));
}

async function history(checkpointer: BaseCheckpointSaver, threadId: string): Promise<StateSnapshot[]> {
  const states: StateSnapshot[] = [];
  for await (const state of chainGraph(checkpointer).getStateHistory(threadConfig(threadId))) states.push(state);
  return states;
}

/** Reads the thread counts from the command's last line, skipping the numbers of checkpoints and writes. */
function summaryCounts(output: string): object {
  const numbers = output.trim().split("\n").at(-1)!.match(/\d+/g) ?? [];
  const [imported, , , existing, conflicting, empty, failed] = numbers.map(Number);
  return { imported, existing, conflicting, empty, failed };
}

/** Returns a thread's checkpoint tuples in a stable order. */
async function allTuples(checkpointer: BaseCheckpointSaver, threadId: string): Promise<unknown[]> {
  const tuples: Omit<CheckpointTuple, "pendingWrites">[] = [];
  for await (const { config, checkpoint, metadata, parentConfig, pendingWrites = [] } of checkpointer.list(
    threadConfig(threadId),
  )) {
    // LangGraph's tables store no task path, so the order of writes is not comparable.
    const writes = pendingWrites.map((write) => JSON.stringify(write)).sort();
    tuples.push(
      Object.assign({ config, checkpoint }, metadata && { metadata }, parentConfig && { parentConfig }, { writes }),
    );
  }
  const key = ({ config }: (typeof tuples)[number]) => JSON.stringify(config.configurable);
  return tuples.sort((a, b) => (key(a) < key(b) ? -1 : 1));
}

describe.each([
  ["postgres", createPostgresSource],
  ["sqlite", createSqliteSource],
] as const)("an import from LangGraph.js's %s", (name, createSource) => {
  async function createSeededSource(): Promise<SourceDatabase> {
    const from = await createSource();
    resources.push(from);
    await seedThreads(from.checkpointer);
    return from;
  }

  it.each(sampled(["memory:", "sqlite", "postgres"], 2, name === "postgres" ? 0 : 2))(
    "copies every checkpoint and write into %s, where the threads continue",
    async (kind) => {
      const from = await createSeededSource();
      const to =
        kind === "memory:" ? kind : kind === "sqlite" ? `sqlite:${join(folder, "ours.db")}` : await createDatabase();
      const store = await openStore(to);
      resources.push(store);
      await store.setup();
      const source = await openSource(from.url);
      resources.push(source);
      const counts = await importThreads(source, store);
      expect(counts.threads).toEqual({ imported: 3, there: 0, taken: 0, empty: 0, failed: 0 });
      const ours = new AgentmaticSaver(store);
      let checkpoints = 0;
      for (const threadId of ["done", "waits", "answered"]) {
        const imported = await allTuples(ours, threadId);
        expect(imported).toEqual(await allTuples(from.checkpointer, threadId));
        checkpoints += imported.length;
      }
      expect(counts.checkpoints).toBe(checkpoints);
      // Compares with the source instead of a literal, because in LangGraph's Postgres tables a fork shares values with
      // the original branch.
      const currentValues = async (checkpointer: BaseCheckpointSaver) =>
        (await chainGraph(checkpointer).getState(threadConfig("done"))).values;
      expect(await currentValues(ours)).toEqual(await currentValues(from.checkpointer));
      const answered = await featureGraph(ours).invoke(new Command({ resume: "here" }), threadConfig("waits"));
      expect((answered.log as string[]).at(-1)).toBe("resumed here");
      const next = await chainGraph(ours, "2").invoke({ log: ["next"] }, threadConfig("done"));
      expect((next.log as string[]).slice(-4)).toEqual(["next", "2a", "2b", "2c"]);
      // A second import must not overwrite threads that have continued.
      expect((await importThreads(source, store)).threads).toMatchObject({ imported: 0, there: 3 });
      expect((await chainGraph(ours).getState(threadConfig("done"))).values.log.at(-1)).toBe("2c");
    },
  );

  /** Creates the thread "long" with `count` checkpoints. Each ID occurs in three namespaces. */
  async function createLongThread(count: number) {
    const from = await createSeededSource();
    await from.execute(`WITH RECURSIVE each_one (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM each_one WHERE n + 1 < ${count})
      INSERT INTO checkpoints (thread_id, checkpoint_ns, checkpoint_id, type, checkpoint, metadata)
      SELECT 'long', substr('ab', 1, n % 3), 'c' || (100000 + n / 3), 'json', '{}', '{}' FROM each_one`);
    const source = await openSource(from.url);
    resources.push(source);
    return { from, source };
  }

  it("reads each checkpoint once and in order across pages", async () => {
    const length = keysPerPage + 150;
    const { source } = await createLongThread(length);
    const read: string[] = [];
    for await (const { checkpointId, ns } of source.checkpoints("long")) read.push(checkpointId + ns);
    expect(read).toEqual(Array.from({ length }, (_, n) => `c${100_000 + Math.floor(n / 3)}${"ab".slice(0, n % 3)}`));
  });

  it("fails with Conflict if the thread is deleted while it is read", async () => {
    const { from, source } = await createLongThread(rowsPerPage * 2);
    const read = async () => {
      for await (const { checkpointId } of source.checkpoints("long")) {
        if (checkpointId === "c100000") await from.checkpointer.deleteThread("long");
      }
    };
    await expect(read()).rejects.toMatchObject({ code: "Conflict" });
  });

  it("reports counts and writes nothing in a dry run", async () => {
    const from = await createSeededSource();
    const source = await openSource(from.url);
    resources.push(source);
    const store = new MemorySaver();
    const dry = await importThreads(source, store, { dryRun: true });
    expect(await store.threads({ limit: 10 })).toEqual([]);
    expect(await importThreads(source, store)).toEqual(dry);
  });

  it("completes a failed import when run again", async () => {
    const from = await createSeededSource();
    const source = await openSource(from.url);
    resources.push(source);
    const inner = new MemorySaver();
    let commits = 0;
    const broken: Saver = new Proxy(inner, {
      get(target, key) {
        const value = Reflect.get(target, key, target) as unknown;
        if (typeof value !== "function") return value;
        return (...args: unknown[]) => {
          if (key === "commit" && ++commits === 2)
            throw Object.assign(new Error("cut"), { name: "AgentmaticError", code: "Unavailable" });
          return value.apply(target, args);
        };
      },
    });
    const first = await importThreads(source, broken);
    expect(first.threads).toMatchObject({ imported: 2, failed: 1 });
    expect((await importThreads(source, inner)).threads).toMatchObject({ imported: 1, there: 2 });
    const ours = new AgentmaticSaver(inner);
    for (const threadId of ["done", "waits", "answered"]) {
      expect(await allTuples(ours, threadId)).toEqual(await allTuples(from.checkpointer, threadId));
    }
  });

  it("runs as a command and does not overwrite existing threads", async () => {
    const from = await createSeededSource();
    const to = `sqlite:${join(folder, "ours.db")}`;
    const store = await openStore(to);
    await store.setup();
    await chainGraph(new AgentmaticSaver(store), "own").invoke({ log: [] }, threadConfig("waits"));
    await store.close();
    const args = [command, "import", "--from", from.url, "--to", to];
    const dry = await run(process.execPath, [...args, "--dry-run", "--thread", "done"]);
    expect(summaryCounts(dry.output)).toEqual({ imported: 1, existing: 0, conflicting: 0, empty: 0, failed: 0 });
    const { code, output } = await run(process.execPath, args);
    expect(output).toMatch(/^waits: taken$/m);
    expect(summaryCounts(output)).toEqual({ imported: 2, existing: 0, conflicting: 1, empty: 0, failed: 0 });
    expect(code).toBe(1);
    // The remaining checks do not depend on the kind of source.
    if (name === "postgres" && !isLong) return;
    const fresh = await createDatabase();
    const early = await run(process.execPath, [command, "import", "--from", from.url, "--to", fresh, "--dry-run"]);
    expect(summaryCounts(early.output)).toMatchObject({ imported: 3 });
    const untouched = await openStore(fresh);
    resources.push(untouched);
    await expect(untouched.identity()).rejects.toMatchObject({ code: "FailedPrecondition" });
    const wrong = await run(process.execPath, [command, "import", "--from", "mysql://secret@host/x", "--to", to]);
    expect(wrong.code).toBe(2);
    expect(wrong.output).not.toContain("secret");
  });

  it("encrypts imported data if AGENTMATIC_ENCRYPTION_KEYS is set", async () => {
    const from = await createSeededSource();
    const to = `sqlite:${join(folder, "encrypted.db")}`;
    const key = `k1:${Buffer.alloc(32, 1).toString("base64")}`;
    const env = { AGENTMATIC_ENCRYPTION_KEYS: key };
    const args = [command, "import", "--from", from.url, "--to", to];
    expect(await run(process.execPath, args, { env })).toMatchObject({ code: 0 });
    const store = await openStore(to);
    resources.push(store);
    const encrypting = new AgentmaticSaver(encrypted(store, { keys: KeyRing.parse(key) }));
    const threads = await store.threads({ limit: 100 });
    expect(threads).toHaveLength(3);
    for (const threadId of ["done", "waits", "answered"]) {
      expect(await allTuples(encrypting, threadId)).toEqual(await allTuples(from.checkpointer, threadId));
    }
    for (const threadId of threads) {
      for (const { checkpoint, writes } of await store.commits({ threadId, afterSeq: 0, limit: 1000 })) {
        const all = [...Object.values(checkpoint.values), checkpoint.body, ...writes.map(({ data }) => data)];
        expect(all.map((bytes) => bytes[0])).toEqual(all.map(() => 0xe1));
      }
    }
  });
});

it("fails with Conflict if Postgres values are deleted after their checkpoint was read", async () => {
  const from = await createPostgresSource();
  const source = await openSource(from.url);
  resources.push(from, source);
  await seedThreads(from.checkpointer);
  const { value: first } = await source.checkpoints("done")[Symbol.asyncIterator]().next();
  expect((await first.values(["never written"])).size).toBe(0);
  await from.checkpointer.deleteThread("done");
  await expect(first.values(Object.keys(first.versions))).rejects.toMatchObject({ code: "Conflict" });
});

describe("the Postgres source", () => {
  it("works through PgBouncer and accepts the store's URL parameters", async () => {
    const from = await createPostgresSource();
    resources.push(from);
    await seedThreads(from.checkpointer);
    await using pooler = await startPgBouncer(from.url);
    const url = `${pooler.url}?pgbouncer=true&channel_binding=prefer&sslmode=disable&sslrootcert=system`;
    const source = await openSource(url);
    const store = new MemorySaver();
    const counts = await importThreads(source, store);
    await source.close();
    expect(counts.threads).toMatchObject({ imported: 3, failed: 0 });
    expect(await allTuples(new AgentmaticSaver(store), "done")).toEqual(await allTuples(from.checkpointer, "done"));
  });

  it("works with bytea_output set to escape", async () => {
    const from = await createPostgresSource();
    resources.push(from);
    await seedThreads(from.checkpointer);
    const theirs = await allTuples(from.checkpointer, "done");
    await from.execute(`ALTER DATABASE "${new URL(from.url).pathname.slice(1)}" SET bytea_output = 'escape'`);
    const source = await openSource(from.url);
    resources.push(source);
    const store = new MemorySaver();
    await importThreads(source, store);
    expect(await allTuples(new AgentmaticSaver(store), "done")).toEqual(theirs);
  });

  it.each([
    "postgres://u:hunter2#x@127.0.0.1/db",
    "postgres://u:hunter2%zz@127.0.0.1/db",
    "postgres://u:hunter2@127.0.0.1:99999/db",
    "postgres://u:hunter2@127.0.0.1:0/db",
    "postgres://u:hunter2@127.0.0.1/db?x=%zz",
  ])("keeps the password of an invalid URL out of errors: %s", async (url) => {
    const error: unknown = await openSource(url).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: "InvalidArgument" });
    expect(inspect(error, { depth: 9, showHidden: true })).not.toContain("hunter2");
  });

  it("keeps the password out of the command's output", async () => {
    const url = "postgres://u:hunter2#x@127.0.0.1/db";
    const args = [command, "import", "--from", url, "--to", "memory:"];
    const { code, output } = await run(process.execPath, args);
    expect(output).toMatch(/^agentmatic: from: .*\n$/);
    expect(output).not.toContain("hunter2");
    expect(code).toBe(2);
  });

  it("is closed, so that the command exits, if the target URL is invalid", async () => {
    const from = await createPostgresSource();
    resources.push(from);
    const args = [command, "import", "--from", from.url, "--to", "nowhere://x"];
    expect(await run(process.execPath, args)).toMatchObject({ code: 2 });
  });
});
