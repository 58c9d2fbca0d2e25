/** A cancellation by key, filter or event leaves no successor, at whichever store call of a paging sync it arrives. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { event, type Workflow, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { applyRepairs, previewRepairs, type RepairRequest } from "../../../../src/run/api/repair/repair-runs.ts";
import type { RunQuery } from "../../../../src/run/store/run-store-interface.ts";
import { root } from "../../../support/imports.ts";
import { sampled } from "../../../support/seed.ts";
import { createDeployment } from "../job-apps.ts";

const page = z.object({ org: z.string(), page: z.number() });
type Page = z.infer<typeof page>;
const uninstalled = event("uninstalled", z.object({}));
const paged = event("paged", page);

async function deploy(next: (data: Page, ctx: WorkflowContext, relay: Workflow<Page, unknown>) => Promise<unknown>) {
  // The caller of `previewRepairs` has the real clock, which is thus ahead of the server's.
  const deployment = createDeployment(undefined, new Date(Date.now() - 3_600_000));
  const { ports } = deployment;
  const [fetched, reported] = [[] as string[], [] as string[]];
  const sync: Workflow<Page, unknown> = workflow(
    { name: "sync", input: page, on: paged, key: ({ org }) => org, cancelOn: uninstalled },
    async (data, ctx) => {
      await ctx.task("fetch", () => fetched.push(`${ctx.tenant} ${data.page}`));
      if (data.page < 12) await next({ ...data, page: data.page + 1 }, ctx as WorkflowContext, relay);
    },
  );
  const relay = workflow("relay", async (data: Page, ctx): Promise<string> => {
    await ctx.sleep(60_000);
    await ctx.task("report", () => reported.push(data.org));
    return await ctx.submit(sync, data);
  });
  // Every store call takes a millisecond, so that a cancellation can arrive between any two.
  const store = new Proxy(deployment.openStore(), {
    get(target, name) {
      const member: unknown = Reflect.get(target, name, target);
      if (typeof member !== "function") return member;
      if (member.constructor.name !== "AsyncFunction" || name === "close") return member.bind(target);
      return (...args: unknown[]) =>
        (isSlow ? sleep(ports.timers, 1) : Promise.resolve()).then(() => member.apply(target, args));
    },
  });
  let isSlow = false;
  const graphs = {
    uninstalled,
    paged,
    relay,
    sync: sync as typeof sync & { cancel(options: object): Promise<string[]> },
  };
  const app = await deployment.start(graphs, { store });
  isSlow = true;
  onTestFinished(() => {
    isSlow = false;
  });
  const cancelWhere = async (where: RepairRequest["where"]) =>
    await applyRepairs(app.runs, await previewRepairs(app.runs, { action: "cancel", where }));
  const cancelBy = {
    key: (tenant: string) => app.graphs.sync.cancel({ key: "org", tenant }),
    event: async (tenant: string) => await (await app.graphs.uninstalled.submit({}, { tenant })).result(),
    filter: (tenant: string) => cancelWhere({ tenant }),
    status: (tenant: string) => cancelWhere({ tenant, graph: "sync", statuses: ["running"] }),
  };
  const submit = (tenant: string) => ports.settle(app.graphs.sync.submit({ org: "org", page: 1 }, { tenant }));
  const finish = () => {
    isSlow = false;
    return ports.advance(10);
  };
  return { ...deployment, app, sync, fetched, reported, cancelBy, cancelWhere, submit, finish };
}

describe.each(["key", "event", "filter", "status"] as const)("a cancellation by %s", (how) => {
  const ways = how === "status" ? ["itself"] : ["itself", "an event"];
  it.each(ways)("stops a sync that pages through %s", async (via) => {
    const { ports, sync, fetched, cancelBy, submit, finish, app } = await deploy((data, ctx) =>
      ctx.submit(via === "itself" ? sync : paged, data),
    );
    const offsets = sampled(
      Array.from({ length: 64 }, (_, index) => 2 * index),
      8,
    );
    for (const offsetMs of offsets) {
      const tenant = `t${offsetMs}`;
      const count = () => fetched.filter((each) => each.startsWith(`${tenant} `)).length;
      await submit(tenant);
      // The filter does not select a first page that is still queued.
      while (how === "status" && count() === 0) await ports.advance(1);
      await ports.advance(offsetMs);
      await ports.settle<unknown>(cancelBy[how](tenant));
      // A task that was about to begin may still do so.
      await ports.advance(5);
      const atCancel = count();
      await ports.advance(3_000);
      expect([offsetMs, count()]).toEqual([offsetMs, atCancel]);
      expect(atCancel).toBeLessThan(12);
    }
    await submit("t0");
    await ports.advance(10_000);
    expect(fetched.at(-1)).toBe("t0 12");
    await finish();
    expect((await app.runs.searchRuns({ statuses: ["failed", "queued", "running", "interrupted"] })).runs).toEqual([]);
  });
});

it("stores a later descendant as cancelled, spares the run between them, and lets a retry continue", async () => {
  const { app, ports, fetched, reported, cancelBy, submit, finish } = await deploy(async (data, ctx, relay) => {
    if (data.page > 3) return;
    await ctx.submit(relay, data);
    if (data.page === 2) await ctx.waitForSignal("never");
  });
  const first = await submit("acme");
  await ports.advance(5_000);
  expect(await ports.settle(cancelBy.key("acme"))).toEqual([first.id]);
  await finish();
  await ports.advance(120_000);
  expect([fetched, reported]).toEqual([["acme 1"], ["org"]]);
  const [successor] = (await app.runs.searchRuns({ graph: "sync" })).runs;
  expect(successor).toMatchObject({ status: "cancelled", submittedBy: expect.any(String) });
  await ports.settle(app.runs.retry(successor!.runId));
  await ports.advance(120_000);
  expect(fetched).toEqual(["acme 1", "acme 2", "acme 3"]);
});

it("leaves the successor of a run that is cancelled by its ID, or by a filter that the successor does not match", async () => {
  const { ports, fetched, reported, cancelWhere, submit, finish } = await deploy(async (data, ctx, relay) => {
    await ctx.submit(relay, data);
    await ctx.waitForSignal("never");
  });
  const [first] = [await submit("a"), await submit("b"), await submit("c")];
  await finish();
  await ports.advance(5_000);
  await ports.settle(first.cancel());
  for (const where of [
    { tenant: "b", graph: "sync" },
    { tenant: "c", waitingFor: ["signal" as const] },
  ])
    await ports.settle(cancelWhere(where));
  await ports.advance(70_000);
  expect(reported).toHaveLength(3);
  expect(fetched.slice(3)).toEqual(["a 2"]);
});

it.each(["wait", "thread", "line"] as const)("stops the next page of a run that is selected by its %s", async (how) => {
  const { openStore, ports, sync, fetched, cancelWhere, submit, finish } = await deploy(async (data, ctx) => {
    if (data.page > 2) return;
    await ctx.submit(sync, data, { delayMs: 60_000 });
    if (ctx.tenant === "stuck") await ctx.waitForSignal("never");
  });
  const stuck = await submit("stuck");
  await finish();
  await ports.advance(5_000);
  // This run ends just before the search, and has never matched it.
  await submit("healthy");
  await ports.advance(500);
  const { spec } = (await openStore().getRun(stuck.id))!;
  const filters = {
    wait: { waitingFor: ["signal" as const] },
    thread: { threadId: spec.threadId },
    line: { holdsLine: spec.places![0]!.line },
  };
  await ports.settle(cancelWhere(filters[how]));
  await ports.advance(70_000);
  expect(fetched).toEqual(["stuck 1", "healthy 1", "healthy 2"]);
});

it("finds a job that passes on to its successor during each scan of a store without an index", async () => {
  const { start, ports, openStore } = createDeployment();
  const sync: Workflow<number, void> = workflow({ name: "sync", cancelOn: uninstalled }, async (page: number, ctx) => {
    await ctx.waitForSignal("next");
    await ctx.submit(sync, page - 1, { runId: `page-${page - 1}` });
  });
  const [store, other] = [openStore(), openStore()];
  let current = 99;
  // The scan passes the ID of the successor before that exists, and reaches the current page after it has ended.
  const listRuns = async (query: RunQuery) => {
    const isSearch = Object.keys(query).every((name) => ["statuses", "limit", "omitInput"].includes(name));
    const page = `page-${current}`;
    if (!isSearch || (await other.getRun(page))?.state.status !== "interrupted") return await other.listRuns(query);
    await app.graphs.sync.run(page).signal("next");
    await sleep(ports.timers, 1_000);
    current--;
    return (await other.listRuns(query)).filter(({ spec }) => spec.runId !== `page-${current}`);
  };
  Object.defineProperties(store, { searchIndex: { value: undefined }, listRuns: { value: listRuns } });
  const app = await start({ uninstalled, sync }, { store });
  await app.graphs.sync.submit(current, { runId: "page-99" });
  await ports.advance(100);
  const { cancelled } = await ports.settle((await app.graphs.uninstalled.submit({})).result());
  expect(cancelled).toEqual([`page-${current}`]);
  expect(current).toBeLessThan(99);
});

it("cancels a task's own submission if that has the key, and otherwise leaves it", async () => {
  const { start, ports } = createDeployment();
  const sync = workflow(
    { name: "submitting-sync", key: (org: string) => org },
    async (org: string, ctx): Promise<void> => {
      const submit = async (next: string): Promise<string> =>
        (await app.graphs.sync.submit(next, { runId: `next-${next}` })).id;
      if (ctx.runId === "first") await ctx.task("next", () => Promise.all([org, "other"].map(submit)));
      await ctx.waitForSignal("never");
    },
  );
  const app = await start({ sync });
  await ports.settle(app.graphs.sync.submit("org", { runId: "first" }));
  await ports.advance(1_000);
  expect(await ports.settle(app.graphs.sync.cancel({ key: "org" }))).toEqual(["first", "next-org"]);
  expect(await app.runs.get("next-other")).toMatchObject({ status: "interrupted" });
});

describe("a cancellation from outside the run's regions", () => {
  async function deployInTwoRegions() {
    const { start, ports, openStore } = createDeployment("eu-west-1");
    const fetched: number[] = [];
    const sync: Workflow<number, void> = workflow(
      { name: "pinned-sync", key: () => "org", cancelOn: uninstalled },
      async (page: number, ctx) => {
        await ctx.task("fetch", () => fetched.push(page));
        if (page === 1) await ctx.submit(relay, "private");
        if (page === 1) await ctx.waitForSignal("never");
      },
    );
    const relay = workflow("pinned-relay", async (_: string, ctx): Promise<void> => {
      await ctx.sleep(60_000);
      await ctx.submit(sync, 2);
    });
    const graphs = { uninstalled, relay, sync: sync as typeof sync & { cancel(options: object): Promise<string[]> } };
    const store = openStore();
    const reads = [vi.spyOn(store, "getDocument"), vi.spyOn(store, "listDocuments")];
    const [us, eu] = [await start(graphs, { store, region: "us-east-1" }), await start(graphs)];
    const first = await ports.settle(eu.graphs.sync.submit(1, { runId: "first", residency: "eu" }));
    await ports.advance(1_000);
    const cancelBy = {
      key: () => us.graphs.sync.cancel({ key: "org" }),
      event: async () => await (await us.graphs.uninstalled.submit({})).result(),
      filter: () => previewRepairs(us.runs, { action: "cancel", where: { graph: "pinned-sync" } }),
    };
    const finish = async () => {
      // In virtual time, only a replica that starts reads the timers of others.
      await start(graphs);
      await ports.advance(90_000);
      const read = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
      expect(Buffer.concat(read.flat().flatMap((document) => document?.value ?? [])).includes("private")).toBe(false);
    };
    return { ports, store, first, fetched, cancelBy, finish };
  }

  it("by event stops the successor", async () => {
    const { ports, first, fetched, cancelBy, finish } = await deployInTwoRegions();
    await ports.settle(cancelBy.event());
    await finish();
    expect([(await first.get()).status, fetched]).toEqual(["cancelled", [1]]);
  });

  it.each([false, true])("is finished from a stored timer, unless the run has been retried: %s", async (isRetried) => {
    const { ports, store, first, fetched, finish } = await deployInTwoRegions();
    await ports.settle(first.cancel());
    if (isRetried) await ports.settle(first.retry().then(() => first.signal("never")));
    const timer = JSON.parse(readFileSync(join(root, "test/fixtures/events/cancellation-timer.json"), "utf8"));
    timer.task.createdAtMs = (await store.getRun(first.id, { omitInput: true }))!.spec.createdAtMs;
    const value = new TextEncoder().encode(JSON.stringify(timer));
    await store.putDocument({ key: "timer/0000000000000001.a", version: "a", expected: null, value });
    await finish();
    expect(fetched).toEqual(isRetried ? [1, 2] : [1]);
  });

  it("by key is refused, and by filter does not select the run", async () => {
    const { ports, first, cancelBy, finish } = await deployInTwoRegions();
    await expect(ports.settle(cancelBy.key())).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect((await ports.settle(cancelBy.filter())).runs).toEqual([]);
    await finish();
    expect((await first.get()).status).not.toBe("cancelled");
  });
});
