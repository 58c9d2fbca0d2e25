/** A repair repeats no effect, writes nothing stale, keeps a key's order, and says what it did. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, describe, expect, it, onTestFinished } from "vitest";
import { applyRepairs, createApp, previewRepairs } from "../../../../adapters/app/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { type NodeContext, type Saver, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { withMiddleware } from "../../../../src/run/api/middleware.ts";
import { describeRetryPreview } from "../../../../src/run/api/repair/describe-retry-preview.ts";
import type { RepairRequest } from "../../../../src/run/api/repair/repair-runs.ts";
import { summarizeRepairs } from "../../../../src/run/api/repair/summarize-repairs.ts";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { errorGroupOf } from "../../../../src/run/errors/error-group.ts";
import { end } from "../../../../src/run/lifecycle/state-transitions.ts";
import { encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";
import { createDeployment } from "../job-apps.ts";

async function start<Graphs extends object>(graphs: Graphs, store: string | Saver = "memory:") {
  const app = createApp({ graphs, store, logger: { log() {} } });
  await app.start();
  return app;
}

async function execute(runs: RunsApi, graph: string, ...runIds: string[]) {
  for (const runId of runIds) await runs.wait((await runs.submit({ graph, runId, input: runId })).runId);
}

async function listReasons(runs: RunsApi, request: Partial<RepairRequest> = {}) {
  const plan = await previewRepairs(runs, { action: "retry", where: {}, ...request });
  return Object.fromEntries(plan.runs.map(({ runId, skipped }) => [runId, skipped?.reason ?? "selected"]));
}

function createService() {
  const service = {
    isDown: true,
    written: [] as string[],
    write: (text: string, ctx: NodeContext) =>
      ctx.task("write", () => {
        if (service.isDown) throw new Error(`Cannot write ${text}`);
        service.written.push(text);
      }),
  };
  return service;
}

describe("a task with one attempt whose outcome is unknown", () => {
  let sent = 0;
  const transfer = (ctx: NodeContext) =>
    ctx.task({ name: "transfer", retryPolicy: { maxAttempts: 1 }, timeout: 5 }, () => {
      if (++sent > 1) return undefined;
      return new Promise((resolve) => ctx.signal.addEventListener("abort", resolve));
    });
  const hide = () => Promise.reject(new Error("The payment has failed"));
  const inner = workflow("inner", (_: string, ctx) => transfer(ctx).catch(hide));

  it.each<[string, (ctx: WorkflowContext<string>) => Promise<unknown>]>([
    ["fails the run", transfer],
    ["is replaced by another error", (ctx) => transfer(ctx).catch(hide)],
    [
      "is rethrown after another task",
      (ctx) => transfer(ctx).catch((error) => ctx.task("mark", () => true).then(() => Promise.reject(error))),
    ],
    ["is in a subgraph", (ctx) => ctx.invoke(inner, "")],
    ["is in a child", (ctx) => ctx.runChild(inner, "")],
  ])("is repeated only on request if it %s", async (_name, body) => {
    sent = 0;
    await using app = await start({ inner, pay: workflow("pay", (_: string, ctx) => body(ctx)) });
    await execute(app.runs, "pay", "p");
    const where = { graph: "pay" };
    for (const action of ["retry", "restart"] as const)
      expect(await listReasons(app.runs, { action, where })).toEqual({ p: "outcome-unknown" });
    const from = (await app.runs.previewRetry("p")).finalFailure?.from;
    expect(describeRetryPreview(await app.runs.previewRetry("p", { from }))[0]).toContain('"transfer"');

    const plan = await previewRepairs(app.runs, { action: "retry", repeatUnknown: true, where });
    expect(plan.runs[0]!.effects.join()).toContain("a second time");
    await applyRepairs(app.runs, plan);
    expect([(await app.runs.wait("p")).run.status, sent]).toEqual(["succeeded", 2]);
  });

  it("does not hold up the retry of a workflow that has dealt with it", async () => {
    sent = 0;
    const index = createService();
    const pay = workflow("pay", async (id: string, ctx) => {
      await transfer(ctx).catch(() => ctx.task("reconcile", () => true));
      await index.write(id, ctx);
    });
    await using app = await start({ pay });
    await execute(app.runs, "pay", "p");
    index.isDown = false;
    await applyRepairs(app.runs, await previewRepairs(app.runs, { action: "retry", where: {} }));
    expect([(await app.runs.wait("p")).run.status, sent]).toEqual(["succeeded", 1]);
  });
});

describe.each(["memory", "sqlite", "encrypted sqlite"])("the runs of a key on %s", (kind) => {
  const key = () => "page";
  let store: string | Saver = "memory:";

  beforeEach(() => {
    const folder = mkdtempSync(join(tmpdir(), "repairs-"));
    const path = join(folder, "store.db");
    const keys = KeyRing.parse(`k:${btoa("k".repeat(32))}`);
    const saver = kind === "encrypted sqlite" ? encrypted(new SqliteSaver({ path }), { keys }) : undefined;
    store = saver ?? (kind === "sqlite" ? `sqlite:${path}` : "memory:");
    return async () => {
      await saver?.close();
      rmSync(folder, { recursive: true });
    };
  });

  it.each([{ debounceMs: 1 }, { whenBusy: "interrupt" } as const])("are superseded with %o", async (rule) => {
    const index = createService();
    await using app = await start({ edit: workflow({ name: "edit", key, ...rule }, index.write) }, store);
    await execute(app.runs, "edit", "1", "2");
    expect(await listReasons(app.runs)).toEqual({ 1: "replaced", 2: "selected" });
    const plan = await previewRepairs(app.runs, { action: "retry", where: {} });
    index.isDown = false;
    await execute(app.runs, "edit", "3");
    expect(await applyRepairs(app.runs, plan)).toEqual([{ runId: "2", result: "outdated" }]);
    for (const runId of ["1", "2"])
      await expect(app.runs.retry(runId)).rejects.toEqual(
        errorWith("FailedPrecondition", { reason: "retry-replaced" }),
      );
    expect(index.written).toEqual(["3"]);
  });

  it("are repaired in their order, also after a slow or refused request, and the preview names later ones", async () => {
    const bank = createService();
    await using app = await start({ pay: workflow({ name: "pay", key }, bank.write) }, store);
    const ids = ["f", "e", "d", "c", "b", "a"];
    await execute(app.runs, "pay", ...ids);
    const request = { action: "retry", where: {} } as const;
    expect((await previewRepairs(app.runs, request)).runs[0]!.effects.join()).not.toContain("Later runs");
    bank.isDown = false;
    await execute(app.runs, "pay", "later");
    const plan = await previewRepairs(app.runs, request);
    expect(plan.runs[0]!.effects.join()).toContain("Later runs");

    const faulty = withMiddleware(app.runs, {
      async request({ request }) {
        if (request.runId === "f") for (let n = 0; n < 20; n++) await app.runs.get("f");
        if (request.runId === "c") throw new AgentmaticError("ResourceExhausted", "The queue is full.");
        return request;
      },
    });
    const listResults = async (runs: RunsApi) => (await applyRepairs(runs, plan)).map(({ result }) => result);
    expect(await listResults(faulty)).toEqual(ids.map((_, n) => (n < 3 ? "applied" : "refused")));
    expect(await listResults(app.runs)).toEqual(ids.map((_, n) => (n < 3 ? "repeated" : "applied")));
    await app.runs.wait("a");
    expect(bank.written).toEqual(["later", ...ids]);
  });

  it("cannot be retried while a key that rejects is busy", async () => {
    const site = createService();
    const publish = workflow({ name: "publish", key, whenBusy: "reject" }, async (text: string, ctx) => {
      if (text === "new") await ctx.waitForSignal("go");
      await site.write(text, ctx);
    });
    await using app = await start({ publish }, store);
    await execute(app.runs, "publish", "old");
    site.isDown = false;
    const newer = await app.graphs.publish.submit("new");
    await expect(app.runs.retry("old")).rejects.toEqual(errorWith("ThreadBusy"));
    expect(await listReasons(app.runs)).toEqual({ old: "key-busy" });
    await newer.cancel();
    await until(async () => (await newer.get()).status === "cancelled", { what: "the cancellation" });
    await Promise.all([app.runs.retry("old"), app.runs.retry("old")]);
    await app.runs.wait("old");
    await execute(app.runs, "publish", "next");
    expect(site.written).toEqual(["old", "next"]);
  });

  it("cannot be resumed after a failure while a key that rejects is busy", async () => {
    const site = createService();
    const publish = workflow({ name: "publish", key, whenBusy: "reject" }, async (text: string, ctx) => {
      if (text === "new") await ctx.waitForSignal("go");
      await site.write(text, ctx);
    });
    await using app = await start({ publish }, store);
    await execute(app.runs, "publish", "old");
    site.isDown = false;
    const newer = await app.graphs.publish.submit("new");
    const resume = () => app.runs.resume({ threadId: "old", runId: "resume" });
    await expect(resume()).rejects.toEqual(errorWith("ThreadBusy"));
    await newer.signal("go");
    await newer.result();
    expect([(await app.runs.get("old")).status, site.written]).toEqual(["failed", ["new"]]);
    await resume();
    await app.runs.wait("old");
    await execute(app.runs, "publish", "next");
    expect(site.written).toEqual(["new", "old", "next"]);
  });
});

describe("a process that dies while it retries a key's run", () => {
  /** Fails the runs "a" and "b". Another process then retries "a", and dies before or after the write that reopens it. */
  async function crashInRetry(diesAt: "before" | "after", isBusy = false) {
    const { ports, start, openStore } = createDeployment();
    const bank = createService();
    const pay = workflow({ name: "pay", key: () => "account" }, async (id: string, ctx) => {
      if (id === "holder") await ctx.waitForSignal("go");
      await bank.write(id, ctx);
    });
    // Timers that are not marked as virtual keep the periodic recovery on.
    const app = await start({ pay }, { ports: { ...ports, timers: { after: ports.timers.after.bind(ports.timers) } } });
    await ports.settle(execute(app.runs, "pay", "a"));
    await ports.advance(1_000);
    await ports.settle(execute(app.runs, "pay", "b"));
    await ports.advance(1_000);
    bank.isDown = false;
    const holder = isBusy ? await ports.settle(app.graphs.pay.submit("holder")) : undefined;
    const died = Promise.withResolvers<() => unknown>();
    const testEnd = Promise.withResolvers<void>();
    let isDead = false;
    const store = interceptSaver(openStore(), (method, _args, call) => {
      if (method === "replaceRun" && !isDead) died.resolve(call);
      isDead ||= method === "replaceRun";
      return isDead ? testEnd.promise.then(call) : call();
    });
    const dying = createReplica({ graphs: { pay }, store, ports, logger: { log() {} } });
    await ports.settle(dying.start());
    const retrying = dying.runs.retry("a");
    onTestFinished(async () => {
      testEnd.resolve();
      await ports.settle(Promise.allSettled([retrying]).then(() => dying.close({ drainMs: 0 })));
    });
    const reopen = await ports.settle(died.promise);
    // The key becomes free while the run is still failed.
    if (holder) await ports.settle(holder.signal("go").then(() => holder.result()));
    await ports.advance(100);
    if (diesAt === "after") await reopen();
    return { ports, runs: app.runs, written: bank.written };
  }

  it.each([false, true])("keeps that run's place (the key was busy: %s)", async (isBusy) => {
    const { ports, runs, written } = await crashInRetry("after", isBusy);
    const plan = await ports.settle(previewRepairs(runs, { action: "retry", where: {} }));
    expect(await ports.settle(applyRepairs(runs, plan))).toEqual([{ runId: "b", result: "applied" }]);
    await ports.settle(Promise.all([runs.wait("a"), runs.wait("b")]));
    expect(written.filter((id) => id !== "holder")).toEqual(["a", "b"]);
  });

  it("frees the key if it has not reopened the run", async () => {
    const { ports, runs, written } = await crashInRetry("before");
    await ports.settle(runs.retry("b").then(() => runs.wait("b")));
    expect([(await runs.get("a")).status, written]).toEqual(["failed", ["b"]]);
  });
});

describe("the result of a repair", () => {
  it.each(["retry", "restart", "cancel"] as const)("is applied for only one of two requests to %s", async (action) => {
    const bank = createService();
    const pay = workflow("pay", (id: string, ctx) => (action === "cancel" ? ctx.interrupt(id) : bank.write(id, ctx)));
    await using app = await start({ pay });
    await execute(app.runs, "pay", "p");
    const plan = await previewRepairs(app.runs, { action, where: {} });
    const outcomes = await Promise.all([applyRepairs(app.runs, plan), applyRepairs(app.runs, plan)]);
    expect(outcomes.map(([outcome]) => outcome!.result).sort()).toEqual(["applied", "repeated"]);
  });

  it("is outdated if the run has ended, or someone has repaired it in another way", async () => {
    const bank = createService();
    const mail = workflow("mail", (_: string, ctx) => ctx.waitForSignal("go"));
    await using app = await start({ mail, pay: workflow("pay", bank.write) });
    await execute(app.runs, "pay", "p");
    const mailing = await app.graphs.mail.submit("", { runId: "m" });
    const restart = await previewRepairs(app.runs, { action: "restart", where: {} });
    const cancel = await previewRepairs(app.runs, { action: "cancel", where: {} });
    await app.runs.retry("p");
    await mailing.signal("go");
    await mailing.result();
    expect(await applyRepairs(app.runs, restart)).toEqual([{ runId: "p", result: "outdated" }]);
    expect(await applyRepairs(app.runs, cancel)).toEqual([{ runId: "m", result: "outdated" }]);
  });
});

it("a retry of children says that their parents stay failed, and can retry those instead", async () => {
  const bank = createService();
  const child = workflow("child", bank.write);
  const middle = workflow("middle", (id: string, ctx) => ctx.runChild(child, id));
  const top = workflow("top", (id: string, ctx) => ctx.runChild(middle, id));
  await using app = await start({ child, middle, top });
  await execute(app.runs, "top", "t");
  bank.isDown = false;
  const request = { action: "retry", where: { graph: "child" } } as const;
  const effects = expect.arrayContaining([expect.stringContaining("parent")]);
  expect((await previewRepairs(app.runs, request)).runs).toMatchObject([{ leavesParentFailed: true, effects }]);
  const outcomes = await applyRepairs(app.runs, await previewRepairs(app.runs, { ...request, parents: true }));
  expect(outcomes).toEqual([{ runId: "t", result: "applied" }]);
  expect([(await app.runs.wait("t")).run.status, bank.written]).toEqual(["succeeded", ["t"]]);
});

it.each([
  ["SMTP said #", 3],
  ["# mailbox unavailable", 3],
  ["Request failed with status code #", 3],
  ["HTTP/1.1 #", 3],
  ["It responded with # Bad Gateway", 3],
  ["Batch with # rows", 1],
  ["The query returned # rows", 1],
  ["# items are missing", 1],
  ["Failed with # errors", 1],
  ["Got # MB", 1],
])('three numbers in "%s" make %i failure groups', (text, count) => {
  const messages = ["421", "550", "12"].map((number) => text.replace("#", number));
  expect(new Set(messages.map((message) => errorGroupOf({ code: "NodeFailed", message }))).size).toBe(count);
});

it("a preview shows how the messages of one failure group differ", async () => {
  await using app = await start({ pay: workflow("pay", createService().write) });
  await execute(app.runs, "pay", "1", "2", "3", "4", "5", "6", "7");
  const { errorGroup } = (await app.runs.getStats({ graph: "pay" })).failures[0]!;
  const { messages } = summarizeRepairs(
    (await previewRepairs(app.runs, { action: "retry", where: { errorGroup } })).runs,
  );
  expect([messages[0], messages[5]]).toEqual([
    { text: "Cannot write 1", count: 1 },
    { text: "(2 other messages)", count: 2 },
  ]);
});

it.each<[string, object]>([
  ["where.metadata.customer", { metadata: { customer: undefined, plan: "pro" } }],
  ["where.metadata", { metadata: {} }],
  ["where.metadataText", { metadataText: {} }],
  ["where.tenant", { tenant: undefined }],
  ["where.user", { user: null }],
  ["where.threadId", { threadId: "" }],
  ["where.statuses", { statuses: [] }],
  ["where.waitingFor", { waitingFor: [] }],
])("a repair refuses %s without a value", async (field, where) => {
  await expect(previewRepairs({} as RunsApi, { action: "cancel", where })).rejects.toEqual(invalidField(field));
});

it("refuses the retry of a replaced run on a large store without an index, just after another retry", async () => {
  const { ports, start, openStore } = createDeployment();
  const saver = openStore();
  for (let count = 0; count < 1_001; count++) {
    const run = await admitRun(saver);
    await saver.updateRun(run.spec.runId, end(run, "cancelled", { checkpointId: null }));
  }
  const store = overrideMethods<Saver>(saver, {
    searchIndex: undefined,
    async listRuns(query) {
      if (!query.threadId && !query.statuses) await sleep(ports.timers, 1_000);
      return await saver.listRuns(query);
    },
  });
  let isDown = true;
  const synced: string[] = [];
  const sync = workflow({ name: "sync", key: (id: string) => id[0]!, debounceMs: 1_000 }, (id: string, ctx) =>
    ctx.task({ name: "sync", retry: { maxAttempts: 1 } }, () => {
      if (isDown) throw new Error("The service is down");
      synced.push(id);
    }),
  );
  const app = await start({ sync }, { store });
  for (const runId of ["a1", "b1"]) await ports.settle(app.graphs.sync.submit(runId, { runId }));
  await ports.advance(3_000);
  isDown = false;
  await ports.settle(app.runs.retry("a1"));
  await ports.settle(app.graphs.sync.submit("b2").then((run) => run.result()));
  await ports.advance(500);

  await expect(ports.settle(app.runs.retry("b1"))).rejects.toEqual(errorWith("FailedPrecondition"));
  expect(synced).toEqual(["a1", "b2"]);
});
