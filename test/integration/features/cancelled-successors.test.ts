/** A cancellation by key, filter or event leaves no successor, at whichever store call of a paging sync it arrives. */

import { describe, expect, it } from "vitest";
import { z } from "zod";
import { event, type Workflow, type WorkflowContext, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { applyRepairs, previewRepairs } from "../../../src/run/api/repair-runs.ts";
import { sampled } from "../../support/seed.ts";
import { createDeployment } from "./job-apps.ts";

const page = z.object({ org: z.string(), page: z.number() });
type Page = z.infer<typeof page>;
const uninstalled = event("uninstalled", z.object({}));
const paged = event("paged", page);

async function deploy(next: (data: Page, ctx: WorkflowContext, relay: Workflow<Page, unknown>) => Promise<unknown>) {
  const deployment = createDeployment();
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
  const cancelBy = {
    key: (tenant: string) => app.graphs.sync.cancel({ key: "org", tenant }),
    event: async (tenant: string) => await (await app.graphs.uninstalled.submit({}, { tenant })).result(),
    filter: async (tenant: string) =>
      await applyRepairs(app.runs, await previewRepairs(app.runs, { action: "cancel", where: { tenant } })),
  };
  const submit = (tenant: string) => ports.settle(app.graphs.sync.submit({ org: "org", page: 1 }, { tenant }));
  const finish = () => {
    isSlow = false;
    return ports.advance(10);
  };
  return { ...deployment, app, sync, fetched, reported, cancelBy, submit, finish };
}

describe.each(["key", "event", "filter"] as const)("a cancellation by %s", (how) => {
  it.each(["itself", "an event"])("stops a sync that pages through %s", async (via) => {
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
  const { app, ports, reported, submit, finish } = await deploy(async (data, ctx, relay) => {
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
    await ports.settle(applyRepairs(app.runs, await previewRepairs(app.runs, { action: "cancel", where })));
  await ports.advance(70_000);
  expect(reported).toHaveLength(3);
});
