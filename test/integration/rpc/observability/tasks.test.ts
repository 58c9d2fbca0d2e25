/** A workflow's input, tasks, log and question schemas, through the runs API and the CLI. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { z } from "zod";
import { ClusterConfig, connectRuns, dataApiOf, type RunsApi, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { entrypoint, forStaff, workflow } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import type { Json } from "../../../../src/run/request/json-types.ts";
import { createCli } from "../../../e2e/cluster/support/cli.ts";
import { bundled } from "../../../support/bundle.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";
import { start } from "../../../support/process.ts";

vi.setConfig({ testTimeout: 60_000 });

const region = "eu-west-1";
const patience = { timeout: 30_000 };
const modes = ["named", "positional"] as const;
const retryPolicy = { maxAttempts: 3, initialInterval: 1, retryOn: () => true };
const decision = z.object({ approved: z.boolean(), costCenter: z.string() });
const fail = (text: string) => Promise.reject(new Error(text));
const untilAborted = (signal: AbortSignal) =>
  new Promise((_resolve, reject) => signal.addEventListener("abort", () => reject(signal.reason)));

function defineGraphs(mode: (typeof modes)[number]) {
  const replay = mode === "named" ? mode : undefined;
  const invoice = entrypoint({ name: `invoice-${mode}`, replay }, async (input: { file: string }, ctx) => {
    let tries = 0;
    await ctx.task({ name: "download", id: input.file }, () => ({ pages: 2 }));
    await ctx.task({ name: "recognize", retryPolicy }, () => (++tries < 3 ? fail("busy") : "ACME"));
    const answer = ctx.interrupt("Pay?", { schema: decision });
    await ctx.task("book", () => answer.costCenter);
    await ctx.task("notify", () => fail("no mail server")).catch(() => {});
  });
  const batch = entrypoint({ name: `batch-${mode}`, replay }, async (input: { size: number; end?: string }, ctx) => {
    for (let n = 0; n < input.size; n++) await ctx.task({ name: "row", id: String(n) }, () => n);
    if (input.end === "large") await ctx.task("large", () => "x".repeat(100_000));
    if (input.end === "fail") await ctx.task({ name: "last", retryPolicy }, () => fail("ledger is closed"));
    if (input.end === "hang") await ctx.task("last", () => untilAborted(ctx.signal));
  });
  const parent = entrypoint({ name: `parent-${mode}`, replay }, (_input, ctx) => ctx.runChild(invoice, { file: "c" }));
  return [invoice, batch, parent];
}

const order = workflow("order", async (_input, ctx) => {
  await ctx.task("reserve", () => 1);
  await pauseBriefly(ctx, 20);
  await ctx.waitForSignal("coupon", { timeoutMs: 20 });
  const payment = await ctx.waitForSignal("payment");
  await ctx.task("pack", () => 2);
  const isApproved = ctx.interrupt(forStaff("Ship it?"));
  await ctx.sleep(86_400_000, { id: "delivery" });
  return { payment, isApproved };
});

const rounds = workflow("rounds", async (round: number, ctx) => {
  await ctx.task("poll", () => (round < 3 ? round : fail("gone")));
  return ctx.continueAsNew(round + 1);
});

const talker = workflow("talker", (_input, ctx) => {
  ctx.log.warn("red\u001b[31m\nforged", { rows: 3 });
  ctx.log.info(ctx.interrupt<string>("Go on?"));
});

const stack = new AsyncDisposableStack();
const folder = mkdtempSync(join(tmpdir(), "agentmatic-tasks-"));
const store = SqliteSaver.fromUrl(`sqlite://${folder}/runs.db?region=${region}`);
let local: RunsApi;
let runs: RunsApi;
let address: string;
let cli: ReturnType<typeof createCli>;

beforeAll(async () => {
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  await store.setup();
  stack.defer(() => store.close());
  const worker = await serveWorker({
    listen: "127.0.0.1:0",
    graphs: [...modes.flatMap(defineGraphs), order, rounds, talker],
    store,
    region,
  });
  stack.defer(() => worker.close({ drainMs: 0 }));
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [formatAddress(worker.address)],
    region,
  });
  stack.defer(() => config.close());
  const coordinator = config.coordinator(store);
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  stack.defer(() => server.close());
  address = formatAddress(server.address);
  const client = connectRuns(address);
  stack.defer(() => client.close());
  [local, runs, cli] = [coordinator.runs, client, createCli(server.address)];
});
afterAll(() => stack.disposeAsync());

const listTasks = (runId: string, page = {}) => dataApiOf(runs).listTasks({ runId, ...page });
const summarize = async (runId: string) =>
  (await listTasks(runId)).tasks.map(({ name, status, attempts }) => `${name} ${status} ${attempts}`);

async function execute(graph: string, input: Json, threadId = crypto.randomUUID()) {
  const { runId } = await runs.submit({ graph, input, threadId });
  await runs.wait(runId);
  return { runId, threadId };
}

describe.each(modes)("under %s replay", (replay) => {
  it("lists the input and the tasks of a whole run, and of no other on its thread", async () => {
    const { runId, threadId } = await execute(`invoice-${replay}`, { file: "a.pdf" });
    const resumed = await runs.resume({ threadId, answer: { approved: true, costCenter: "IT" } });
    await runs.wait(resumed.runId);
    const later = await execute(`invoice-${replay}`, { file: "b.pdf" }, threadId);

    const page = await listTasks(runId);
    expect(page).toMatchObject({
      input: { file: "a.pdf" },
      tasks: [
        { name: "download", id: "a.pdf", status: "succeeded", attempts: 1, result: { pages: 2 } },
        { name: "recognize", status: "succeeded", attempts: 3, result: "ACME" },
        { name: "book", status: "succeeded", attempts: 1, result: "IT" },
        { name: "notify", status: "failed", attempts: 1, error: "Error: no mail server" },
      ],
    });
    expect(await listTasks(resumed.runId)).toEqual(page);
    expect(await listTasks(later.runId)).toMatchObject({ input: { file: "b.pdf" }, tasks: [{ id: "b.pdf" }, {}] });

    const timeline = await dataApiOf(runs).getTimeline({ runId });
    expect(timeline.tasks?.map(({ name }) => name)).toEqual(["download", "recognize", "book", "notify"]);
    expect(JSON.stringify(timeline.tasks)).not.toMatch(/a\.pdf|ACME|mail server/);
  });

  it("keeps the error of the task that failed the run, and counts on after a retry", async () => {
    const { runId } = await execute(`batch-${replay}`, { size: 1, end: "fail" });
    expect((await listTasks(runId)).tasks[1]).toMatchObject({ attempts: 3, error: "Error: ledger is closed" });
    await runs.wait((await runs.retry(runId)).runId);
    expect(await summarize(runId)).toEqual(["row succeeded 1", "last failed 6"]);
    expect((await listTasks(runId)).tasks[1]!.history).toMatchObject(
      [1, 2, 3, 4, 5, 6].map((number) => ({ number, status: "failed", error: "Error: ledger is closed" })),
    );
  });

  it("keeps the failed attempts of a task that then succeeded", async () => {
    const { runId } = await execute(`invoice-${replay}`, { file: "a.pdf" });
    const [download, recognize] = (await listTasks(runId)).tasks;
    expect(download!.history).toBeUndefined();
    expect(recognize!.history!.map(({ number, status, error }) => [number, status, error])).toEqual([
      [1, "failed", "Error: busy"],
      [2, "failed", "Error: busy"],
      [3, "succeeded", undefined],
    ]);
  });

  it("shows a hanging task on every page, until it is stopped", async () => {
    const { runId } = await runs.submit({ graph: `batch-${replay}`, input: { size: 5, end: "hang" } });
    await expect.poll(() => summarize(runId), patience).toContain("last running 1");
    const first = await listTasks(runId, { limit: 3 });
    expect(first).toMatchObject({ tasks: [{ id: "0" }, { id: "1" }, { id: "2" }], running: [{ name: "last" }] });
    expect(first.running[0]!.durationMs).toBeGreaterThanOrEqual(1_000);
    expect(await listTasks(runId, { limit: 3, after: first.next })).toEqual({
      tasks: [{ id: "3" }, { id: "4" }, { status: "running" }].map((task) => expect.objectContaining(task)),
      running: [],
    });
    await runs.cancel(runId);
    await runs.wait(runId);
    expect(await summarize(runId)).toContain("last stopped 1");
  });

  it("makes one write for a quick task, which is that of its result", async () => {
    using putWrites = vi.spyOn(store, "putWrites");
    const { runId } = await execute(`batch-${replay}`, { size: 20 });
    // On a loaded machine, a task may rightly count as slow.
    const slow = (await listTasks(runId)).tasks.filter(({ durationMs }) => durationMs >= 1_000);
    expect(putWrites.mock.calls.flatMap(([batch]) => batch).length).toBeLessThanOrEqual(20 + slow.length);
  });

  it.each(["invoice", "parent"])("gives the schema of the question that %s asks", async (graph) => {
    const { threadId } = await execute(`${graph}-${replay}`, { file: "a.pdf" });
    const properties = { approved: { type: "boolean" }, costCenter: { type: "string" } };
    await expect
      .poll(async () => (await runs.getState({ threadId })).interrupts[0], patience)
      .toMatchObject({ value: "Pay?", responseSchema: { properties } });
  });
});

it("lists a run's waits with their outcomes, and pages them in both directions", async () => {
  const { runId, threadId } = await runs.submit({ graph: "order", input: {} });
  const waiting = async () => (await runs.get(runId)).waiting;
  const waits = async () => (await listTasks(runId, { waits: true })).waits!;
  await expect.poll(waiting, patience).toMatchObject({ reason: "signal", signal: "payment" });
  await dataApiOf(runs).signal({ threadId, name: "payment", payload: { cents: 5 } });
  await expect
    .poll(async () => (await waits()).at(-1), patience)
    .toMatchObject({ question: "Ship it?", status: "waiting" });
  await runs.resume({ threadId, answer: true });
  await expect.poll(waiting, patience).toMatchObject({ reason: "sleep" });
  const listed = await waits();
  expect(listed).toMatchObject([
    { kind: "sleep", status: "ended" },
    { kind: "signal", signal: "coupon", status: "timed-out" },
    { kind: "signal", signal: "payment", status: "ended", result: { cents: 5 } },
    { kind: "question", question: "Ship it?", status: "ended", result: true },
    { kind: "sleep", status: "waiting", untilMs: (await waiting())!.untilMs },
  ]);
  for (const [index, { startMs }] of listed.slice(1).entries())
    expect(startMs).toBeGreaterThanOrEqual(listed[index]!.startMs + listed[index]!.durationMs);

  const readPages = async (latest: boolean, after?: string): Promise<string[][]> => {
    const { tasks, waits = [], next } = await listTasks(runId, { waits: true, latest, limit: 3, after });
    const names = [...tasks.map(({ name }) => name), ...waits.map(({ signal, kind }) => signal ?? kind)];
    return [names, ...(next ? await readPages(latest, next) : [])];
  };
  expect(await readPages(false)).toEqual([["reserve", "sleep", "coupon"], ["pack", "payment", "question"], ["sleep"]]);
  expect(await readPages(true)).toEqual([["pack", "question", "sleep"], ["sleep", "coupon", "payment"], ["reserve"]]);

  await runs.cancel(runId);
  await expect.poll(async () => (await waits()).at(-1)!.status, patience).toBe("stopped");
});

it("starts at the end of its own run on a thread that has moved on, and searches", async () => {
  const { runId, threadId } = await execute("batch-named", { size: 12, end: "fail" });
  await execute("batch-named", { size: 3 }, threadId);
  const last = await listTasks(runId, { latest: true, limit: 2 });
  expect(last).toMatchObject({ input: { size: 12 }, tasks: [{ id: "11" }, { name: "last" }] });
  expect((await listTasks(runId, { search: "failed" })).tasks).toMatchObject([{ name: "last" }]);
  expect((await listTasks(runId, { search: "1" })).tasks.map(({ id }) => id)).toEqual(["1", "10", "11"]);
  await expect(dataApiOf(local).listTasks({ runId, search: 1 as never })).rejects.toEqual(invalidField("search"));
});

it("numbers a workflow's rounds, and offers a retry only from a task of the current one", async () => {
  const { runId } = await execute("rounds", 1);
  const { input, tasks } = await listTasks(runId, { latest: true });
  expect(input).toBe(1);
  expect(tasks.map(({ round, from }) => [round, from?.name])).toEqual([
    [undefined, undefined],
    [2, undefined],
    [3, "poll"],
  ]);
});

it("shortens a large result, and rejects a bad page", async () => {
  const { runId } = await execute("batch-named", { size: 0, end: "large" });
  expect((await listTasks(runId)).tasks[0]!.result).toBe(`"${"x".repeat(16_383)}…`);
  await expect(listTasks(runId, { limit: 201 })).rejects.toEqual(invalidField("limit"));
  await expect(listTasks(runId, { after: "last" })).rejects.toEqual(invalidField("after"));
});

it("shows tasks only to their tenant and region, and deletes them with their thread", async () => {
  const [acme, globex] = ["acme", "globex"].map((name) => dataApiOf(scopeRunsToTenant(local, name, systemPorts.ids)));
  const tenant = scopeRunsToTenant(local, "acme", systemPorts.ids);
  const { runId, threadId } = await tenant.submit({
    graph: "batch-named",
    input: { size: 1, end: "fail" },
    context: { residency: "eu" },
  });
  await tenant.wait(runId);
  expect((await acme!.listTasks({ runId, readerRegion: region })).tasks).toHaveLength(2);
  await expect(globex!.listTasks({ runId })).rejects.toMatchObject({ code: "NotFound" });
  await expect(acme!.listTasks({ runId, readerRegion: "us-east-1" })).rejects.toMatchObject({
    code: "ResidencyViolation",
  });
  await acme!.deleteThread({ threadId });
  await expect(acme!.listTasks({ runId })).rejects.toMatchObject({ code: "NotFound" });
});

it("prints the input and a page of tasks in `runs show`", async () => {
  const { runId } = await runs.submit({ graph: "batch-named", input: { size: 3, end: "hang" } });
  await expect.poll(() => summarize(runId), patience).toContain("last running 1");
  const { output } = await cli("runs", "show", runId, "--limit", "2");
  expect(output).toContain('input  {"size":3,"end":"hang"}');
  expect(output).toMatch(/^row +1 +succeeded +1 +[\d.]+ m?s +1$/m);
  expect(output).toMatch(/^last +- +running +1 +[\d.]+ s$/m);
  const [, after] = /more: --after (\S+)/.exec(output)!;
  const rest = JSON.parse((await cli("--json", "runs", "show", runId, "--after", after!)).output);
  expect(rest).toMatchObject({ runId, tasks: [{ id: "2", result: 2 }, { name: "last" }] });
  await runs.cancel(runId);
});

it("serves a run's log over RPC and HTTP, and follows it through a question in `runs logs`", async () => {
  const { runId, threadId } = await runs.submit({ graph: "talker", input: {} });
  await expect.poll(async () => (await runs.get(runId)).status, patience).toBe("interrupted");
  const log = await dataApiOf(runs).getLog({ runId });
  expect(log).toEqual(await dataApiOf(local).getLog({ runId }));
  expect(await (await fetch(`http://${address}/runs/${runId}/logs?after=0&follow=true`)).json()).toEqual(log);
  expect((await fetch(`http://${address}/runs/${runId}/logs?follow=yes`)).status).toBe(400);
  await using following = await start(process.execPath, [
    bundled("bin/agentmatic.ts"),
    ...["--server", address, "runs", "logs", runId, "--follow"],
  ]);
  await following.line(/Z warn {2}\[talker\] red\\u001b\[31m\\nforged \{"rows":3\}$/);
  await runs.resume({ threadId, answer: "yes" });
  expect((await following.exited).code).toBe(0);
  expect(following.output.trim().split("\n")).toEqual([
    expect.any(String),
    expect.stringMatching(/ info {2}\[talker\] yes$/),
  ]);
});
