// @isolate loads an earlier release with Node's own loader
/** Upgrades stores with the real command, beside the savers of earlier releases. */
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { RedisSaver } from "../../../adapters/redis/mod.ts";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import type { CopyableSaver } from "../../../src/storage/store-copy/bulk-access-interface.ts";
import { copyStore } from "../../../src/storage/store-copy/copy-store.ts";
import {
  admitAndClaim,
  admitRun,
  commitFinalStep,
  commitStep,
  endState,
  nextCommit,
  requireRun,
  taskWrites,
} from "../../../src/testing/conformance/fixtures.ts";
import { loadPublicApi, readFixture } from "../../integration/compatibility/checkout.ts";
import { expectSameHistories } from "../../integration/compatibility/expect-same-histories.ts";
import { createSampleApp, region } from "../../integration/compatibility/sample-app.ts";
import { type RawStore, rawStores, type StoreFixture } from "../../integration/compatibility/store-dumps.ts";
import { bundled } from "../../support/bundle.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { migrate } from "../../support/migrate.ts";
import { run } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { checkoutRelease, releases } from "../../support/releases.ts";
import { generator, pickSeeds, sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";

type Env = Record<string, string | undefined>;

const timeoutMs = 90_000;
const worker = bundled("bin/agentmatic-worker.ts");
const api = await loadPublicApi(root);
const lastOldFormat = checkoutRelease("0.8.0");
const kinds = Object.keys(rawStores);
const sampleKeyList = `test:${Buffer.alloc(32, 7).toString("base64")}`;
/** Every migration writes the format twice, and takes and deletes its lease. A kill can come before or after each write. */
const leastMoments = 8;

async function createStore(kind: string): Promise<RawStore> {
  const cleanup = new AsyncDisposableStack();
  onTestFinished(() => cleanup.disposeAsync());
  return await rawStores[kind]!(cleanup);
}

function open(store: RawStore, release = api) {
  const saver = store.open(release);
  onTestFinished(() => saver.close());
  return saver;
}

function command(flags: readonly string[], env: Env) {
  return run(process.execPath, [worker, "--migrate", ...flags], { cwd: createProject(), env, timeoutMs });
}

describe("a migration that is killed at a random write", () => {
  const cases = sampled(kinds, 2).flatMap((kind, index) =>
    sampled(releases, 1, index * 3).flatMap((release) => pickSeeds(1, 8).map((seed) => [kind, release, seed] as const)),
  );

  test.each(cases)(
    "is finished by the next one (%s of %s, seed %i)",
    { timeout: 240_000 },
    async (kind, release, seed) => {
      const fixture = JSON.parse(readFixture(release, `${kind}.json.gz`)) as StoreFixture;
      const store = await createStore(kind);
      await store.restore(fixture.dump);
      const config = `export * from ${JSON.stringify(join(import.meta.dirname, "killing-config.ts"))};`;
      const cwd = createProject({ "agentmatic.config.mjs": config });
      const env = { ...store.env, AGENTMATIC_REGION: region, AGENTMATIC_ENCRYPTION_KEYS: sampleKeyList };
      const moment = 1 + Math.floor(generator(seed * 31 + kinds.indexOf(kind))() * (leastMoments - 2));
      const killing = {
        ...env,
        AGENTMATIC_STORE: undefined,
        STORE: store.env.AGENTMATIC_STORE,
        KILL_AT: String(moment),
      };
      const args = [join(root, "bin/agentmatic-worker.ts"), "--migrate", "--stopped"];
      expect(await run(process.execPath, args, { cwd, env: killing, timeoutMs })).toMatchObject({ signal: "SIGKILL" });

      const saver = open(store);
      await expect(saver.identity()).rejects.toThrow(errorWith("FailedPrecondition", {}, "not fully migrated"));
      await expect(open(store, await loadPublicApi(lastOldFormat)).identity()).rejects.toMatchObject({
        details: { reason: "newer-format" },
      });
      expect(await command(["--stopped"], env)).toMatchObject({ code: 0 });

      await saver.setup();
      await expectSameHistories(api, saver, fixture);
      expect(await saver.listDocuments({ prefix: "due/", limit: 10, omitValues: true })).not.toEqual([]);
      const app = createSampleApp(api, saver);
      await app.fanOut.invoke({ log: [] }, { threadId: "in-flight", runId: "in-flight-1" });
      await app.review.invoke(new api.Command({ resume: "sure" }), { threadId: "eu" });
      await app.encryptedReview.invoke(new api.Command({ resume: "sure" }), { threadId: "encrypted" });
      expect(app.effects).toEqual(["slow a", "join", "publish", "publish"]);
    },
  );
});

test.each(["sqlite", "postgres"])("no write of an idle 0.8 succeeds on %s after the migration", async (kind) => {
  const store = await createStore(kind);
  const old = open(store, await loadPublicApi(lastOldFormat));
  await old.setup();
  const [held, finished] = [await admitAndClaim(old), await admitAndClaim(old)];
  await commitStep(old, finished);
  await commitFinalStep(old, finished);
  const queued = await admitRun(old);
  const document = { key: "item/a", version: "1", expected: null, value: new Uint8Array([1]) };
  await old.putDocument(document);
  await old.beat("old");
  const running = await requireRun(old, held.runId);

  await migrate(open(store));

  const before = await store.dump();
  const { fence, runId } = held;
  const { threadId } = finished;
  const rejectFirst = ([result]: readonly { ok: boolean; error?: unknown }[]) =>
    result!.ok || Promise.reject(result!.error);
  for (const write of [
    () => admitRun(old),
    () => old.claim({ ...queued.spec, attempt: 1, owner: "old", nonce: "n".repeat(22) }),
    () => old.updateRun(runId, endState(running, "cancelled")),
    async () => rejectFirst(await old.renew([{ fence, runId }])),
    async () => rejectFirst(await old.commit([nextCommit(held)])),
    async () => rejectFirst(await old.putWrites([{ fence, writes: [taskWrites(held, "task")] }])),
    () => old.putDocument({ ...document, key: "item/b" }),
    () => old.putDocument({ ...document, version: "2", expected: "1" }),
    () => old.deleteDocument(document.key, document.version),
    () => old.beat("old"),
    () => old.removeMember("old"),
    () => old.touch(threadId, Date.now()),
    () => old.prune({ threadId }),
    () => old.deleteRun(finished.runId),
    () => old.deleteThread(threadId),
    () => old.expire({ beforeMs: Date.now(), limit: 10 }),
  ])
    await expect(write(), String(write)).rejects.toMatchObject({ details: { reason: "newer-format" } });
  expect(await store.dump()).toEqual(before);
});

test.each(["redis", "s3"])("a run that an idle 0.8 stores on %s after the migration is reported", async (kind) => {
  const store = await createStore(kind);
  const old = open(store, await loadPublicApi(lastOldFormat));
  await old.setup();
  await admitRun(old, { runId: "before", createdAtMs: Date.now() });
  const reports: unknown[] = [];
  const ports = {
    ...systemPorts,
    logger: { log: (...line: unknown[]) => void (line[0] === "error" && reports.push(line)) },
  };
  const logging = {
    ...api,
    RedisSaver: class extends RedisSaver {
      constructor(options: ConstructorParameters<typeof RedisSaver>[0]) {
        super({ ...options, ports });
      }
    },
    S3Saver: class extends S3Saver {
      constructor(options: ConstructorParameters<typeof S3Saver>[0]) {
        super({ ...options, ports });
      }
    },
  };
  const listInNewProcess = () => open(store, logging).listRuns({ limit: 10 });
  const saver = open(store);
  await migrate(saver);
  const { spec } = await admitRun(saver, { runId: "new", createdAtMs: Date.now() + 1 });
  expect((await listInNewProcess()).at(-1)!.spec).toEqual(spec);
  expect(reports).toEqual([]);

  const late = await admitRun(old, { runId: "late", createdAtMs: Date.now() + 1 });
  await listInNewProcess();
  expect(reports.splice(0)).toEqual([["error", expect.stringContaining("--migrate --stopped"), { runId: "late" }]]);

  await until(() => Date.now() > late.spec.createdAtMs, { what: "the next millisecond" });
  await migrate(open(store, logging));
  reports.length = 0;
  expect(await listInNewProcess()).toHaveLength(3);
  expect(reports).toEqual([]);
});

test.each([
  ["sqlite", "postgres"],
  ["postgres", "sqlite"],
])(
  "the copy of an older %s store on %s must be migrated, and its source is unchanged",
  async (sourceKind, targetKind) => {
    const fixture = JSON.parse(readFixture("0.1.0", `${sourceKind}.json.gz`)) as StoreFixture;
    const [source, target] = [await createStore(sourceKind), await createStore(targetKind)];
    await source.restore(fixture.dump);
    const before = await source.dump();
    const [from, to] = [open(source), open(target)];
    await to.setup();
    const { keys } = createSampleApp(api, to);

    await copyStore(from as CopyableSaver, to as CopyableSaver, {
      keys,
      zones: new Zones(),
      onProgress() {},
    });

    expect(await source.dump()).toEqual(before);
    const copy = api.encrypted(open(target), { keys });
    await expect(copy.identity()).rejects.toThrow(errorWith("FailedPrecondition", { reason: "older-format" }));
    await migrate(copy);
    expect(await copy.getRun("in-flight-1")).toEqual(await from.getRun("in-flight-1"));
    expect(await copy.listDocuments({ prefix: "due/", limit: 10 })).not.toEqual([]);
  },
);

describe("a project that exports only a store, and calls setup() when it is imported", () => {
  function commandInProject(flags: readonly string[], env: Env) {
    const config = `export * from ${JSON.stringify(join(import.meta.dirname, "self-setup-config.ts"))};`;
    return run(process.execPath, [join(root, "bin/agentmatic-worker.ts"), "--migrate", ...flags], {
      cwd: createProject({ "agentmatic.config.mjs": config }),
      env: { ...env, AGENTMATIC_REGION: region, AGENTMATIC_STORE: undefined, STORE: env.AGENTMATIC_STORE },
      timeoutMs,
    });
  }

  test.each(kinds)("is migrated on %s, but only with --stopped", { timeout: 240_000 }, async (kind) => {
    const store = await createStore(kind);
    const old = open(store, await loadPublicApi(lastOldFormat));
    await old.setup();
    const { spec } = await admitRun(old);
    await old.close();
    const before = await store.dump();

    expect(await commandInProject([], store.env)).toMatchObject({
      code: 1,
      output: expect.stringContaining("--migrate --stopped"),
    });
    expect(await commandInProject(["--dry-run"], store.env)).toMatchObject({ code: 0 });
    expect(await store.dump()).toEqual(before);

    expect(await commandInProject(["--stopped"], store.env)).toMatchObject({ code: 0 });
    expect((await requireRun(open(store), spec.runId)).spec).toEqual(spec);
  });

  test("is migrated if the store has zones", { timeout: timeoutMs }, async () => {
    const options = { path: join(createProject(), "eu.db"), zone: "eu", region };
    const old = new (await loadPublicApi(lastOldFormat)).SqliteSaver(options);
    await old.setup();
    await old.close();

    const env = { AGENTMATIC_STORE: `sqlite://${options.path}`, ZONE: "eu" };
    expect(await commandInProject(["--stopped"], env)).toMatchObject({ code: 0 });

    const saver = new api.SqliteSaver(options);
    onTestFinished(() => saver.close());
    expect(await saver.identity()).toMatchObject({ zone: "eu" });
  });
});

test("the command says so if it has found no store to migrate", { timeout: timeoutMs }, async () => {
  const { env } = await createStore("sqlite");
  expect(await command(["--stopped"], env)).toMatchObject({ code: 0, output: expect.stringContaining("was new") });
});

test("a checkpointer that never calls setup() is told that the call migrates its SQLite file", async () => {
  const store = await createStore("sqlite");
  const old = open(store, await loadPublicApi(lastOldFormat));
  await old.setup();
  await old.close();

  const saver = open(store);
  await expect(saver.head("t")).rejects.toThrow(errorWith("FailedPrecondition", { reason: "older-format" }, "setup()"));
  await saver.setup();
  expect(await saver.head("t")).toBeUndefined();
});
