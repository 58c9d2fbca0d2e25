/** On every saver, each number of the statistics is the length of the list that its filter returns. */

import { beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { workflow } from "../../../src/mod.ts";
import type { RunStats } from "../../../src/run/api/run-stats-api.ts";
import type { DataApi, SearchRunsRequest } from "../../../src/run/api/thread-search-and-store-api.ts";
import { errorGroupOf } from "../../../src/run/errors/error-group.ts";
import { isEnding, type RunOutcome, type RunStatus, runStatuses } from "../../../src/run/run-record.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { inApp } from "../../support/in-app.ts";
import type { Harness } from "../conformance/harness.ts";

const hourMs = 3_600_000;
const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))}`);

const job = workflow("job", async (steps: (string | number)[], ctx) => {
  for (const [index, step] of steps.entries()) {
    const id = String(index);
    if (step === "ask") await ctx.interrupt("Continue?", { id });
    else if (typeof step === "number") await ctx.sleep(step, { id });
    else await ctx.task({ name: "charge", id }, () => Promise.reject(new Error(step)));
  }
});
const sync = workflow({ name: "sync", key: (account: string) => account, concurrency: 1 }, (_account: string, ctx) =>
  ctx.sleep(hourMs),
);

const sharingVendor = (name: string) =>
  workflow({ name, concurrency: { name: "vendor", limit: 1 } }, (_input: string, ctx) => ctx.waitForSignal("go"));
const [assess, review] = [sharingVendor("assess"), sharingVendor("review")];

const mail = workflow(
  { name: "mail", key: (to: string) => to, concurrency: 5, throttle: { limit: 1, perMs: hourMs } },
  (_to: string, ctx) => ctx.waitForSignal("go"),
);

const summarize = workflow("summarize", async (steps: string[], ctx) => {
  const price = { inputPerMillion: 500_000, outputPerMillion: 0 };
  for (const [id, model] of steps.entries()) {
    if (model === "ask") await ctx.interrupt("Continue?", { id });
    else
      await ctx.task({ name: "call", id }, () =>
        ctx.recordUsage({ model, usage: { inputTokens: 3, outputTokens: 1 }, price }),
      );
  }
});

async function listIds(runs: Pick<DataApi, "searchRuns">, filter: SearchRunsRequest): Promise<string[]> {
  const ids: string[] = [];
  for (let after: string | undefined; ; ) {
    const page = await runs.searchRuns({ ...filter, after, limit: 2 });
    ids.push(...page.runs.map(({ runId }) => runId));
    after = page.next;
    if (!after) return ids.sort();
  }
}

async function expectListsToMatch(runs: Pick<DataApi, "searchRuns">, stats: RunStats, tenant?: string): Promise<void> {
  const check = async (count: number, filter: SearchRunsRequest) =>
    expect(await listIds(runs, { ...filter, tenant }), JSON.stringify(filter)).toHaveLength(count);
  const period = { endedSinceMs: stats.sinceMs, endedUntilMs: stats.untilMs };
  for (const { graph, counts, ends } of stats.workflows) {
    for (const status of runStatuses)
      await check(counts[status], { graph, statuses: [status], ...(isEnding(status) && period) });
    for (const { sinceMs, untilMs, succeeded, failed, dead, cancelled } of ends)
      await check(succeeded + failed + dead + cancelled, { graph, endedSinceMs: sinceMs, endedUntilMs: untilMs });
    for (const { errorGroup, count } of stats.failures) await check(count, { graph, errorGroup, ...period });
  }
  for (const { line, holding, waiting } of stats.lines) {
    await check(holding, { holdsLine: line });
    await check(waiting, { waitsInLine: line });
  }
}

test("errors share a group if they differ only in numbers, IDs and addresses", () => {
  const countGroups = (...messages: string[]) =>
    new Set(messages.map((message) => errorGroupOf({ code: "NodeFailed", message }))).size;
  expect(countGroups("No card for cus_8f2 (a@b.org), order 404", "No card for cus_77 (c@d.io), order 9")).toBe(1);
  expect(countGroups("Stripe returned 503", "Stripe returned 402", "Stripe timed out")).toBe(3);
});

describe.each(["memory", "sqlite", "sqlite encrypted", "postgres", "postgres encrypted", "redis"])("%s", (name) => {
  const [kind, isEncrypted] = name.split(" ");
  let harness: Harness;

  beforeAll(async () => {
    ({ harness } = await import(`../conformance/${kind}.ts`));
    expect(await harness.available()).toBeUndefined();
  }, 180_000);

  async function start() {
    const context = await harness.create();
    onTestFinished(() => context.dispose());
    const plain = await context.open();
    const saver = isEncrypted ? encrypted(plain, { keys }) : plain;
    const app = await inApp({ job, sync, assess, review, mail, summarize }, saver);
    const reaches = (runId: string, status: RunStatus) =>
      vi.waitUntil(async () => (await app.runs.get(runId)).status === status, { timeout: 30_000, interval: 20 });
    return { saver, app, reaches };
  }

  test("the tokens and cost of ended runs add up by model", async () => {
    const { app, reaches } = await start();
    const odd = 'mö;,"modelUsage":"\0';
    const submit = async (runId: string, steps: string[], status: RunStatus, options = {}) => {
      await app.graphs.summarize.submit(steps, { runId, ...options });
      await reaches(runId, status);
    };
    await submit("plain", ["large", "large"], "succeeded");
    await submit("none", [], "succeeded");
    await submit("tenant", [odd], "succeeded", { tenant: "acme" });
    for (const runId of ["answered", "stopped", "waiting"]) await submit(runId, ["large", "ask", odd], "interrupted");
    await Promise.all([app.runs.resume({ threadId: "answered", answer: true }), app.runs.cancel("stopped")]);
    await Promise.all([reaches("answered", "succeeded"), reaches("stopped", "cancelled")]);
    const usageOf = (model: string, calls: number) => ({
      model,
      calls,
      inputTokens: 3 * calls,
      outputTokens: calls,
      cost: 1.5 * calls,
    });
    expect((await app.runs.getStats({})).workflows[0]!.usage).toEqual([usageOf("large", 4), usageOf(odd, 2)]);
    expect((await app.runs.getStats({ tenant: "acme" })).workflows[0]!.usage).toEqual([usageOf(odd, 1)]);
  });

  test("a run that pauses counts once, and failures are grouped", async () => {
    const { app, saver, reaches } = await start();
    const { runs } = app;
    const submit = async (runId: string, steps: (string | number)[], status: RunStatus, options = {}) => {
      await app.graphs.job.submit(steps, { runId, ...options });
      await reaches(runId, status);
    };
    await submit("woken", [1_100], "succeeded", { metadata: { customer: 10110 } });
    await submit("asleep", [hourMs], "interrupted", { threadId: "line", metadata: { customer: "10110" } });
    await submit("held", [], "queued", { threadId: "line", whenBusy: "hold" });
    await submit("asking", ["ask"], "interrupted");
    await submit("answered", ["ask", "Card 1 was declined"], "interrupted");
    await submit("retried", ["Card 22 was declined"], "failed", { tenant: "acme" });
    await submit("other", ["The bank is closed"], "failed");
    await submit("stopped", [hourMs], "interrupted");
    await submit("replaced", ["ask"], "interrupted", { threadId: "chat" });
    await submit("quick", [], "succeeded", { threadId: "chat" });
    await runs.resume({ threadId: "answered", answer: true });
    await Promise.all([runs.retry("retried"), runs.cancel("stopped")]);
    await Promise.all([reaches("answered", "failed"), reaches("retried", "failed"), reaches("stopped", "cancelled")]);
    await expect(runs.resume({ threadId: "woken", answer: true })).rejects.toThrow();
    expect(await runs.getThread({ threadId: "woken" })).toMatchObject({ status: "idle", lastRunId: "woken" });

    const stats = await runs.getStats({ graph: "job", intervals: 2 });
    const counts = { queued: 1, running: 0, interrupted: 2, succeeded: 2, failed: 3, dead: 0, cancelled: 2 };
    expect(stats.workflows).toMatchObject([{ graph: "job", counts }]);
    expect(stats.workflows[0]!.oldestQueued).toBeUndefined();
    expect(stats.workflows[0]!.p95Ms).toBeGreaterThanOrEqual(1_000);
    expect(stats.failures).toMatchObject([
      { count: 2, task: "charge" },
      { count: 1, runId: "other", message: "The bank is closed" },
    ]);
    await expectListsToMatch(runs, stats);
    expect((await runs.getStats({ sinceMs: stats.sinceMs, untilMs: stats.untilMs, intervals: 2 })).workflows).toEqual(
      stats.workflows,
    );
    const ofTenant = await runs.getStats({ graph: "job", tenant: "acme", intervals: 1 });
    expect(ofTenant.failures).toMatchObject([{ count: 1, runId: "retried" }]);
    await expectListsToMatch(runs, ofTenant, "acme");
    expect(await listIds(runs, { metadataText: { customer: "10110" } })).toEqual(["asleep", "woken"]);

    await submit("dozing", [hourMs], "interrupted");
    const reads = vi.spyOn(saver, "getDocument");
    expect((await runs.searchThreads({ inbox: true })).threads.map(({ threadId }) => threadId)).toEqual(["asking"]);
    expect(reads).toHaveBeenCalledWith("thread/asking");
    expect(reads).not.toHaveBeenCalledWith("thread/dozing");
  }, 120_000);

  test("a run counts when it ends, also if it is long or an earlier release stored it", async () => {
    const { app, saver } = await start();
    await (await app.graphs.job.submit([], { runId: "model" })).result();
    const { spec } = (await saver.getRun("model"))!;
    const atHour = (hour: number) => spec.createdAtMs - (48 - hour) * hourMs;
    const store = async (runId: string, hour: number, status: RunStatus, outcome: Omit<RunOutcome, "checkpointId">) => {
      const graph = { name: "old", version: "1" };
      const admission = {
        spec: { ...spec, graph, runId, threadId: runId, createdAtMs: atHour(hour) },
        coordinator: null,
      };
      const { state } = (await saver.admit({ ...admission, whenBusy: "reject" })).record;
      await saver.updateRun(runId, { ...state, revision: 2, status, outcome: { ...outcome, checkpointId: null } });
    };
    await store("long", 0, "succeeded", { atMs: atHour(11), durationMs: 11 * hourMs });
    await store("short", 11, "succeeded", { atMs: atHour(11) + 5, durationMs: 5 });
    await store("later", 11, "succeeded", { atMs: atHour(13), durationMs: 2 * hourMs });
    await store("untimed", 10, "succeeded", {});
    await store("failure", 1, "failed", { atMs: atHour(10), error: { code: "Internal", message: "Old" } });

    const stats = await app.runs.getStats({ graph: "old", sinceMs: atHour(10), untilMs: atHour(12), intervals: 2 });

    const ends = [
      { succeeded: 1, failed: 1 },
      { succeeded: 2, failed: 0 },
    ];
    expect(stats.workflows).toMatchObject([{ ends, medianMs: 5, p95Ms: 11 * hourMs }]);
    await expectListsToMatch(app.runs, stats);
  }, 60_000);

  test("limits and keys show their holders and lines", async () => {
    const { app, reaches } = await start();
    await app.graphs.sync.submit("c", { runId: "delayed", delayMs: hourMs });
    await app.graphs.sync.submit("a", { runId: "a1" });
    await reaches("a1", "interrupted");
    for (const runId of ["a2", "a3", "a4", "b1"]) await app.graphs.sync.submit(runId[0]!, { runId });

    const read = () => app.runs.getStats({ graph: "sync", intervals: 1 });
    await expect
      .poll(async () => (await read()).lines.filter(({ value }) => value !== "c"), { timeout: 30_000 })
      .toMatchObject([
        { kind: "key", value: "a", holders: ["a1"], waiting: 3 },
        { kind: "limit", name: "sync", limit: 1, holders: ["a1"], waiting: 1 },
        { kind: "key", value: "b", holders: ["b1"], waiting: 0 },
      ]);
    expect((await read()).workflows).toMatchObject([
      { counts: { queued: 5, interrupted: 1 }, oldestQueued: { runId: "a2" } },
    ]);
    await expectListsToMatch(app.runs, await read());
  }, 60_000);

  test("a tenant's share of a throttle counts only its own runs", async () => {
    const { app, reaches } = await start();
    await app.graphs.mail.submit("a", { runId: "first", tenant: "large" });
    await reaches("first", "interrupted");
    for (const tenant of ["large", "small"]) await app.graphs.mail.submit("b", { tenant });
    const readWaiting = async (tenant?: string) =>
      (await app.runs.getStats({ graph: "mail", tenant })).lines.find(({ kind }) => kind === "throttle")?.waiting;
    await expect.poll(() => readWaiting(), { timeout: 30_000 }).toBe(2);
    expect(await readWaiting("small")).toBe(1);
  }, 60_000);

  test("a workflow and a tenant see a limit that others fill, without reading the others' backlog", async () => {
    const { app, saver, reaches } = await start();
    await app.graphs.assess.submit("", { runId: "holder", tenant: "large" });
    await reaches("holder", "interrupted");
    for (let n = 0; n < 5; n++) await app.graphs.assess.submit("", { runId: `large-${n}`, tenant: "large" });
    await app.graphs.assess.submit("", { tenant: "small" });
    await app.graphs.review.submit("", { tenant: "small" });
    await app.graphs.review.submit("", { tenant: "small", delayMs: hourMs });
    await app.graphs.sync.submit("a", { runId: "a1" });
    await app.graphs.sync.submit("a", { runId: "a2" });
    const read = (tenant?: string) => app.runs.getStats({ graph: "review", tenant, intervals: 1 });
    const readLines = async (tenant?: string) => (await read(tenant)).lines;
    await expect.poll(() => readLines(), { timeout: 30_000 }).toMatchObject([{ name: "vendor", holders: ["holder"] }]);
    await expectListsToMatch(app.runs, await read());
    await expectListsToMatch(app.runs, await read("small"), "small");

    const [runReads, listings] = [vi.spyOn(saver, "getRun"), vi.spyOn(saver, "listDocuments")];
    const listedEntries = async () => {
      const pages = await Promise.all(listings.mock.results.map(({ value }) => value as Promise<{ key: string }[]>));
      return pages.flat().flatMap(({ key }) => (key.startsWith("inline/") ? key : []));
    };
    const [line] = await readLines("small");
    expect(line).toMatchObject({ name: "vendor", holding: 0 });
    expect(line!.waiting).toBeGreaterThanOrEqual(2);
    expect(runReads.mock.calls.map(([runId]) => runId)).not.toContain("large-4");
    expect(await listedEntries()).not.toContainEqual(expect.stringContaining(line!.line));
  }, 60_000);
});
