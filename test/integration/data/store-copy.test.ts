/** `agentmatic store copy`, and the check that keeps a process off a store that it cannot read. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import postgres from "postgres";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { workflow } from "../../../src/mod.ts";
import { silentLogger, systemPorts } from "../../../src/ports.ts";
import { eachDocument } from "../../../src/run/store/document-scans-and-updates.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { collectionPolicies } from "../../../src/storage/retention/collections/collection-policies.ts";
import { compressed, encrypted, KeyRing } from "../../../src/storage/savers.ts";
import type { CopyableSaver } from "../../../src/storage/store-copy/bulk-access-interface.ts";
import {
  admitAndClaim,
  admitRun,
  bytes,
  claimRequest,
  commitFinalStep,
  requireRun,
  toHeldClaim,
} from "../../../src/testing/conformance/fixtures.ts";
import {
  consume,
  message,
  nowMs,
  pauseRun,
  readMessages,
  wakeRuns,
} from "../../../src/testing/conformance/wait-fixtures.ts";
import { bundled } from "../../support/bundle.ts";
import { collect } from "../../support/collect.ts";
import { openDataApi } from "../../support/data-api.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { inApp } from "../../support/in-app.ts";
import { startPgBouncer } from "../../support/postgres/pgbouncer.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run, start } from "../../support/process.ts";
import { until } from "../../support/wait.ts";

const region = "eu-west-1";
const keyList = `k1:${Buffer.alloc(32, 1).toString("base64")}`;
const keys = KeyRing.parse(keyList);
const withKeys = { AGENTMATIC_ENCRYPTION_KEYS: keyList };
const folder = mkdtempSync(join(tmpdir(), "agentmatic-copy-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

const newSqlite = (at = region) => `sqlite:${join(folder, `${crypto.randomUUID()}.db`)}?region=${at}`;
const newPostgres = async () => `${await createDatabase()}?agentmatic_region=${region}`;
const copyArgs = (from: string, to: string) => [
  bundled("bin/agentmatic.ts"),
  "store",
  "copy",
  "--from",
  from,
  "--to",
  to,
];
const copy = (from: string, to: string, env: object = {}) =>
  run(process.execPath, copyArgs(from, to), { env: { AGENTMATIC_REGION: region, ...env } });
const succeeded = { code: 0, output: expect.stringContaining("The copy is complete") };
const refused = (text: string) => ({ code: 1, output: expect.stringContaining(text) });

function open(url: string): Saver {
  const saver = url.startsWith("sqlite:") ? SqliteSaver.fromUrl(url) : PostgresSaver.fromUrl(url);
  onTestFinished(() => saver.close());
  return saver;
}

/** Outlasts the test, so that no run wakes before it has been copied. */
const waitMs = 600_000;

function defineGraphs() {
  const executed: string[] = [];
  const job = workflow("job", async (kind: string, ctx) => {
    await ctx.task("first", () => executed.push(kind) && "secret ".repeat(100));
    if (kind === "fail") throw new Error("secret failure");
    if (kind === "sleep") await ctx.sleep(waitMs, { id: "nap" });
    if (kind === "signal") await ctx.waitForSignal("go");
    if (kind === "hang" && !executed.includes("moved")) await ctx.task("hang", () => new Promise(() => {}));
    return `${kind} done`;
  });
  const parent = workflow("parent", (kind: string, ctx) => ctx.runChild(job, kind, { id: "child" }));
  return { graphs: { job, parent }, executed };
}

const options = { region, takeoverMs: 1_000 };
const values = async (saver: Saver, prefix: string) => collect(eachDocument(saver, prefix));

/** Reads everything through the `Saver` interface. */
async function dump(saver: Saver): Promise<object> {
  const threads = await saver.threads({ limit: 1_000 });
  const collections = Object.keys(collectionPolicies).map((name) => values(saver, `${name}/`));
  return {
    runs: await saver.listRuns({ limit: 1_000 }),
    heads: await Promise.all(threads.map((id) => saver.head(id))),
    states: await Promise.all(threads.map((id) => saver.get(id, ""))),
    commits: await Promise.all(threads.map((threadId) => saver.commits({ threadId, afterSeq: 0, limit: 1_000 }))),
    documents: (await Promise.all(collections)).flat(),
  };
}

test("copies pauses, messages, replies and the input behind a paused run", async () => {
  const [sourceUrl, targetUrl, backUrl] = [newSqlite(), await newPostgres(), newSqlite()];
  const source = open(sourceUrl);
  await source.setup();
  const held = await admitAndClaim(source, { threadId: "t", runId: "paused" });
  // More than a page, in an order that is not that of their keys.
  const sent = Array.from({ length: 120 }, (_, at) => `m${999 - at}`);
  for (const key of sent) await source.waits.send(message("t", key));
  await source.waits.send(message("only-mail", "a"));
  await consume(source, held, [{ key: sent[0]!, reply: bytes("refused") }, { key: sent[5]! }]);
  await pauseRun(source, held, { topics: ["paid"], seen: sent.length, dueMs: nowMs + 1 });
  await admitRun(source, { threadId: "t", runId: "queued" });
  const runs = await source.listRuns({ limit: 10 });
  await source.close();

  expect(await copy(sourceUrl, targetUrl, withKeys)).toMatchObject(succeeded);
  expect(await copy(targetUrl, backUrl, withKeys)).toMatchObject(succeeded);
  for (const saver of [targetUrl, backUrl].map((url) => encrypted(open(url), { keys }))) {
    expect(await saver.listRuns({ limit: 10 })).toEqual(runs);
    expect(await saver.waits.readReply("t", sent[0]!)).toEqual(bytes("refused"));
    expect(await saver.waits.send(message("t", sent[5]!))).toMatchObject({ isDuplicate: true });
    await saver.waits.send(message("t", "new"));
    expect(await readMessages(saver, "t")).toEqual([...sent.slice(1, 5), ...sent.slice(6), "new"]);
    expect(await readMessages(saver, "only-mail")).toEqual(["a"]);
    expect(await wakeRuns(saver)).toEqual(["paused"]);
    await commitFinalStep(saver, toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, "paused")))));
    expect(await saver.getRun("queued")).toMatchObject({ active: true });
  }
});

test("moves every kind of record from SQLite to encrypted Postgres and back, and the waiting runs finish", async () => {
  const [sourceUrl, targetUrl, backUrl] = [newSqlite(), await newPostgres(), newSqlite()];
  const { graphs, executed } = defineGraphs();
  const compress = (saver: Saver) => compressed(saver, { minBytes: 100 });
  const source = compress(open(sourceUrl));
  const before = await inApp(graphs, source, undefined, options);
  const submit = (kind: string, more: object = {}) =>
    before.graphs.job.submit(kind, { runId: kind, user: "mia", residency: "eu", metadata: { kind }, ...more });
  for (const kind of ["plain", "pruned", "deleted"]) await (await submit(kind)).result();
  await expect((await submit("fail")).result()).rejects.toThrow("secret failure");
  await source.prune({ threadId: "pruned" });
  await source.deleteThread("deleted");
  await Promise.all([submit("signal"), submit("hang"), before.graphs.parent.submit("sleep", { runId: "parent" })]);
  await before.graphs.job.submit("queued", { runId: "queued", threadId: "hang", user: "mia" });
  await submit("delayed", { delayMs: waitMs });
  let paused: readonly string[] = [];
  const haveAllPaused = async () => {
    paused = (await source.listRuns({ statuses: ["interrupted"], limit: 10 })).map(({ spec }) => spec.runId);
    return executed.length === 7 && paused.length === 4;
  };
  await until(haveAllPaused, { what: () => `the waits, after ${executed} and the pauses of ${paused}` });
  await until(async () => (await source.get("hang", ""))?.writes.length, { what: "the first task's result" });
  const data = openDataApi(source, { region });
  await data.putItem({ namespace: ["notes"], key: "a", value: { text: "secret" }, embedding: [1, 0.5] });
  await data.patchThread({ threadId: "plain", metadata: { topic: "secret" } });
  await before.close({ drainMs: 0 });
  const filler = new TextEncoder().encode('{"format":1,"value":{}}');
  const fillers = Object.keys(collectionPolicies).filter((name) => !["thread", "item"].includes(name));
  for (const name of fillers)
    await source.putDocument({ key: `${name}/~filler`, version: "1", expected: null, value: filler });
  // The app has closed without draining, so its last writes may land until the saver has closed too.
  await source.close();
  const reopened = compress(open(sourceUrl));
  const expected = await dump(reopened);
  await reopened.close();

  expect(await copy(sourceUrl, targetUrl, withKeys)).toMatchObject(succeeded);
  expect(await copy(targetUrl, backUrl, withKeys)).toMatchObject(succeeded);
  const [target, back] = [targetUrl, backUrl].map((url) => compress(encrypted(open(url), { keys }))) as [Saver, Saver];
  for (const saver of [target, back]) {
    expect(await dump(saver)).toEqual(expected);
    const api = openDataApi(saver, { region });
    expect(await api.searchItems({ prefix: ["notes"], embedding: [1, 0.5] })).toMatchObject([{ key: "a" }]);
    expect((await api.searchThreads({ metadata: { topic: "secret" } })).threads).toMatchObject([{ threadId: "plain" }]);
  }
  const sql = postgres(targetUrl.split("?")[0]!);
  onTestFinished(() => sql.end());
  for (const table of ["specs", "runs", "checkpoints", "writes", "documents"])
    expect(
      await sql.unsafe(`SELECT FROM agentmatic.${table} t WHERE t::text ~ '${Buffer.from("secret").toString("hex")}'`),
    ).toHaveLength(0);

  for (const name of fillers) await target.deleteDocument(`${name}/~filler`, "1");
  executed.push("moved");
  // With `sync`, the app does not replace this clock with the store's.
  const clock = { ...systemPorts.clock, wallMs: () => systemPorts.clock.wallMs() + waitMs, sync: () => undefined };
  const after = await inApp(graphs, target, { ...systemPorts, clock, logger: silentLogger }, options);
  await after.graphs.job.run("signal").signal("go", null);
  for (const kind of ["signal", "hang", "queued", "delayed", "plain"])
    expect(await after.graphs.job.run(kind).result()).toBe(`${kind} done`);
  expect(await after.graphs.parent.run("parent").result()).toBe("sleep done");
  expect(executed).toHaveLength(new Set(executed).size);
}, 120_000);

test("moves vectors between items and the index of Postgres", async () => {
  const [first, second, third] = [newSqlite(), await newPostgres(), newSqlite()];
  const source = open(first);
  await source.setup();
  const item = { namespace: ["n"], value: {} };
  await openDataApi(source, { region }).putItem({ ...item, key: "two", embedding: [0, 1], extraEmbeddings: [[1, 0]] });
  await openDataApi(source, { region }).putItem({ ...item, key: "one", embedding: [-1, 0] });
  await source.close();
  expect([await copy(first, second), await copy(second, third)]).toMatchObject([succeeded, succeeded]);
  for (const url of [second, third])
    expect(await openDataApi(open(url), { region }).searchItems({ prefix: ["n"], embedding: [1, 0] })).toMatchObject([
      { key: "two", score: 1 },
      { key: "one", score: -1 },
    ]);
}, 60_000);

test("writes a page of rows that would not fit in one string to Postgres", async () => {
  const target = open(await newPostgres()) as CopyableSaver;
  await target.setup();
  const data = new Uint8Array(2_700_000);
  const write = { threadId: "t", ns: "", checkpointId: "c", kind: "done", path: "", data } as const;
  await target.bulk.insert.writes(Array.from({ length: 100 }, (_, n) => ({ ...write, taskId: String(n) })));
  expect(await target.bulk.count("writes")).toBe(100);
}, 120_000);

test("rescues a store that mixes plain and encrypted runs, on which nothing starts", async () => {
  const [mixedUrl, targetUrl] = [newSqlite(), newSqlite()];
  const { graphs } = defineGraphs();
  const bare = open(mixedUrl);
  for (const [runId, saver] of Object.entries({ plain: bare, sealed: encrypted(bare, { keys }) })) {
    // Outside the store's zone, a process reads no runs, so it starts like one of release 0.6.
    const app = await inApp(graphs, saver);
    await app.graphs.job.submit("signal", { runId });
    await until(async () => (await saver.getRun(runId))?.state.status === "interrupted", { what: "the wait" });
    await app.close();
  }
  const unreadable = (text: string) => errorWith("FailedPrecondition", { reason: "unreadable-runs" }, text);
  await expect(inApp(graphs, encrypted(bare, { keys }), undefined, options)).rejects.toEqual(unreadable("store copy"));
  await expect(inApp(graphs, bare, undefined, options)).rejects.toEqual(unreadable("key k1"));
  const env = { ...withKeys, AGENTMATIC_STORE: mixedUrl, AGENTMATIC_REGION: region };
  const [cli, worker] = [bundled("bin/agentmatic.ts"), bundled("bin/agentmatic-worker.ts")];
  const module = bundled("test/fixtures/graphs.ts");
  const commands = [
    [cli, "doctor"],
    [cli, "serve", module, "--listen", "127.0.0.1:0"],
    [worker, "--graphs", module, "--listen", "127.0.0.1:0"],
  ];
  for (const args of commands)
    expect(await run(process.execPath, args, { env, cwd: folder })).toMatchObject(refused("store copy"));
  await bare.close();

  expect(await copy(mixedUrl, targetUrl)).toMatchObject(refused("AGENTMATIC_ENCRYPTION_KEYS"));
  expect(await copy(mixedUrl, targetUrl, withKeys)).toMatchObject(succeeded);
  const target = open(targetUrl);
  const otherKey = Buffer.alloc(32, 2).toString("base64");
  const openWith = (list: string) =>
    inApp(graphs, encrypted(target, { keys: KeyRing.parse(list) }), undefined, options);
  await expect(openWith(`k1:${otherKey}`)).rejects.toEqual(unreadable("another key"));
  await expect(openWith(`k2:${otherKey}`)).rejects.toEqual(unreadable("key k1"));
  const app = await openWith(keyList);
  for (const runId of ["plain", "sealed"]) {
    await app.graphs.job.run(runId).signal("go", null);
    expect(await app.graphs.job.run(runId).result()).toBe("signal done");
  }
  await app.close();
  // The pauses of finished runs need no key.
  await openWith(`k2:${otherKey}`);
}, 120_000);

test("starts over after it was killed, and nothing starts on the target meanwhile", async () => {
  const [sourceUrl, targetUrl] = [newSqlite(), await newPostgres()];
  const source = open(sourceUrl);
  const app = await inApp(defineGraphs().graphs, source, undefined, options);
  await (await app.graphs.job.submit("plain")).result();
  await app.close();
  const expected = await dump(source);
  await source.close();
  const target = open(targetUrl);
  await target.setup();
  const sql = postgres(targetUrl.split("?")[0]!);
  onTestFinished(() => sql.end());
  await sql.begin(async (tx) => {
    await tx`LOCK agentmatic.checkpoints IN SHARE MODE`;
    await using child = await start(process.execPath, copyArgs(sourceUrl, targetUrl), {
      env: { AGENTMATIC_REGION: region },
    });
    await child.line(/Copied 1 of 1 runs/);
  });
  await expect(inApp(defineGraphs().graphs, target)).rejects.toEqual(
    errorWith("FailedPrecondition", { reason: "unfinished-copy" }),
  );
  expect(await copy(sourceUrl, targetUrl)).toMatchObject(succeeded);
  expect(await dump(target)).toEqual(expected);
  expect(await copy(sourceUrl, targetUrl)).toMatchObject(refused("already holds data"));
}, 60_000);

test.each(["sqlite", "postgres"])(
  "refuses a %s source that an idle app uses",
  async (kind) => {
    const url = kind === "sqlite" ? newSqlite() : await newPostgres();
    await inApp(defineGraphs().graphs, open(url), undefined, options);
    expect(await copy(url, newSqlite())).toMatchObject(refused("The source is in use"));
  },
  60_000,
);

test("copies restricted data only where its rules allow, and names what other stores would leave behind", async () => {
  const url = newSqlite();
  const source = open(url);
  const app = await inApp(defineGraphs().graphs, source, undefined, options);
  await (await app.graphs.job.submit("plain", { residency: "eu" })).result();
  await (await app.graphs.job.submit("delayed", { residency: "eu", delayMs: 60_000 })).signal("early", 1);
  await app.runs.putSchedule({ scheduleId: "daily", cron: "0 3 * * *", run: { graph: "job", input: "plain" } });
  await openDataApi(source, { region }).putItem({ namespace: ["notes"], key: "a", value: {} });
  await app.close();
  await source.close();
  const outside = newSqlite("us-east-1");
  expect(await copy(url, outside)).toMatchObject(refused("us-east-1"));
  expect(await dump(open(outside))).toMatchObject({ runs: [], documents: [] });
  expect(await copy(url, newSqlite(), { AGENTMATIC_REGION: "us-east-1" })).toMatchObject(refused("store's zone"));
  expect(await copy(url, newSqlite("eu-central-1"))).toMatchObject(succeeded);
  expect((await copy("memory:", url)).output).toMatch(/leave these behind: run, timer, schedule, memory/);
}, 60_000);

test.each(["directly", "through PgBouncer"])("outlasts the statement timeout of its role %s", async (route) => {
  const [source, database] = [newSqlite(), await createDatabase()];
  const checkpointer = open(source);
  await checkpointer.setup();
  await workflow({ name: "job", checkpointer }, () => "done").invoke({}, { threadId: "t" });
  await checkpointer.close();
  const target = open(`${database}?agentmatic_region=${region}`);
  await target.setup();
  await target.close();
  const sql = postgres(database, { max: 1 });
  await sql.unsafe(`
    create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(1.2); return null; end';
    create trigger slow after insert on agentmatic.threads execute function slow();
    create trigger slow after insert on agentmatic.documents execute function slow();
    alter database "${new URL(database).pathname.slice(1)}" set statement_timeout = '1s'`);
  await sql.end();
  await using pooler = route === "directly" ? undefined : await startPgBouncer(database);
  const url = new URL(pooler?.url ?? database);
  url.searchParams.set("agentmatic_region", region);
  expect(await copy(source, url.href)).toMatchObject(succeeded);
});
