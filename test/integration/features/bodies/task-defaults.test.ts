/** An app's `taskDefaults`, `mapError`, and rate limits in a workflow that wakes. */

import { describe, expect, it, onTestFinished } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { collectPlans } from "../../../../adapters/host/config/exported-graphs.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { Annotation, START, StateGraph, workflow } from "../../../../src/mod.ts";
import type { Dialer } from "../../../../src/run/worker-protocol-types.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const retryPolicy = { maxAttempts: 3, initialInterval: 10, jitter: false };

function defineFlaky(name: string, options = {}) {
  return workflow({ name, ...options }, (failures: number, ctx) =>
    ctx.task("call", () => {
      if (ctx.retryAttempt <= failures) throw new Error("down");
      return ctx.retryAttempt;
    }),
  );
}

describe("an app's taskDefaults", () => {
  it("apply to each workflow, nested or not, unless it has that option itself", async () => {
    const { start, ports } = createDeployment();
    const inner = defineFlaky("inner");
    const graphs = {
      plain: defineFlaky("plain", { taskDefaults: { timeout: 1_000 } }),
      strict: defineFlaky("strict", { taskDefaults: { retryPolicy: [] } }),
      outer: workflow("outer", (failures: number, ctx) => ctx.invoke(inner, failures)),
    };
    const app = await start(graphs, { taskDefaults: { retryPolicy } });
    const result = (name: keyof typeof graphs) => ports.settle(app.graphs[name].submit(2).then((run) => run.result()));
    expect([await result("plain"), await result("outer")]).toEqual([3, 3]);
    await expect(result("strict")).rejects.toEqual(errorWith("NodeFailed"));
    await expect(graphs.plain.invoke(2)).rejects.toEqual(errorWith("NodeFailed"));
  });

  it("reach a worker whose module exports the app, beside the definitions or not", () => {
    const flaky = defineFlaky("flaky");
    const app = createApp({ graphs: { flaky }, store: "memory:", taskDefaults: { retryPolicy } });
    for (const exported of [{ app }, { flaky, app }, { graphs: app.graphs }])
      expect(collectPlans(exported)).toMatchObject([{ appTaskDefaults: { retry: [retryPolicy] } }]);
    expect(collectPlans({ flaky })[0]).toBe(flaky.plan);
  });

  it("keep a workflow's runs from a worker that lacks them, unless it has all of those options itself", async () => {
    const { start, ports, openStore, warnings } = createDeployment();
    const nested = workflow("nested", async ({ failures }: { failures: number }, ctx) => ({
      failures: await ctx.task("call", () => (ctx.retryAttempt > failures ? 0 : Promise.reject(new Error("down")))),
    }));
    const nesting = new StateGraph({ failures: Annotation<number>() })
      .addNode("call", nested)
      .addEdge(START, "call")
      .compile({ name: "nesting" });
    const own = defineFlaky("own", { taskDefaults: { retryPolicy } });
    const graphs = { flaky: defineFlaky("flaky"), own, nesting };
    const workers = new Map<string, Worker>();
    const addWorker = async (address: string, exported: Record<string, unknown>) => {
      const worker = new Worker({ graphs: collectPlans(exported), saver: openStore(), ports });
      onTestFinished(() => worker.close());
      await worker.start();
      workers.set(address, worker);
    };
    const transport: Dialer = {
      dial: (address) => ({
        describe: (signal) => workers.get(address)!.endpoint.describe(signal),
        link: (inbound, signal) => workers.get(address)!.endpoint.link(inbound, signal),
        execute: (run, signal) => workers.get(address)!.endpoint.execute(run, signal),
        close: async () => {},
      }),
    };
    await addWorker("old", graphs);
    const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: ["old", "new"], transport });
    const app = await start(graphs, { cluster, taskDefaults: { retryPolicy } });
    expect(await ports.settle(app.graphs.own.submit(2).then((run) => run.result()))).toBe(3);
    const run = await ports.settle(app.graphs.flaky.submit(2));
    const outer = await ports.settle(app.graphs.nesting.submit({ failures: 2 }));
    await ports.advance(1_000);
    const waiting = { reason: "no-worker", message: expect.stringContaining("taskDefaults") };
    for (const { id } of [run, outer]) expect(await app.runs.get(id)).toMatchObject({ status: "queued", waiting });
    expect(warnings).toContain("Run is waiting for a worker");
    await addWorker("new", { app });
    expect(await ports.settle(run.result())).toBe(3);
    expect(await ports.settle(outer.result())).toMatchObject({ failures: 0 });
  });

  it("are validated", () => {
    const graphs = { flaky: defineFlaky("flaky") };
    expect(() => createApp({ graphs, taskDefaults: { mapError: 1 as never } })).toThrow(
      invalidField("taskDefaults.mapError"),
    );
  });
});

describe("mapError", () => {
  it("replaces an error before the retry decision, once, and is not called for a pause or a replay", async () => {
    const { start, ports } = createDeployment();
    const [seen, times]: [string[], number[]] = [[], []];
    const mapError = (error: unknown, { name }: { name: string }) => {
      seen.push(`${name}: ${(error as Error).message}`);
      return error instanceof TypeError ? Object.assign(new Error("slow down"), { retryAfterMs: 60_000 }) : undefined;
    };
    const job = workflow("job", async (_: 0, ctx) => {
      await ctx.task("vendor", () => {
        if (times.push(ports.clock.wallMs()) === 1) throw new TypeError("429");
      });
      const fail = () => ctx.task({ name: "inner", retryPolicy: [] }, () => Promise.reject(new Error("kept")));
      const message = await ctx.task("outer", fail).catch((error: Error) => error.message);
      await ctx.task("pause", () => ctx.sleep(5_000));
      return message;
    });
    const app = await start({ job }, { taskDefaults: { retryPolicy, mapError } });
    expect(await ports.settle(app.graphs.job.submit(0).then((run) => run.result()))).toBe("kept");
    expect(times[1]! - times[0]!).toBeGreaterThanOrEqual(60_000);
    expect(seen).toEqual(["vendor: 429", "inner: kept"]);
  });
});

describe("a rate limit in a workflow", () => {
  const limit = { name: "edits", requests: { perMinute: 1, burst: 2 }, maxWaitMs: 0 };

  it.each([
    ["sharedLimit", { sharedLimit: limit }],
    ["a function as sharedLimit", { sharedLimit: () => limit }],
    ["ctx.limit", undefined],
  ])("counts %s once for a run that wakes often, and refuses at once with maxWaitMs: 0", async (_, options) => {
    const { start, ports } = createDeployment();
    const edit = workflow({ name: "edit", ...options }, async (_: 0, ctx) => {
      if (!options) await ctx.limit(limit);
      for (let id = 0; id < 4; id++) await ctx.sleep(2_000, { id });
    });
    const app = await start({ edit });
    const runs = await ports.settle(Promise.all([1, 2, 3].map(() => app.graphs.edit.submit(0))));
    const ends = await ports.settle(Promise.allSettled(runs.map((run) => run.result())));
    expect(ends.map(({ status }) => status).sort()).toEqual(["fulfilled", "fulfilled", "rejected"]);
  });

  it("lets parallel branches call ctx.limit without ids, and hides the calls", async () => {
    const { start, ports } = createDeployment();
    const paced = { name: "pages", requests: { perMinute: 60, burst: 1 } };
    const times: number[] = [];
    const crawl = workflow("crawl", async (pages: number[], ctx) => {
      await ctx.task("begin", () => 0);
      const fetchPage = async (id: number) => {
        await ctx.limit(paced);
        await ctx.task({ name: "fetch", id }, () => void times.push(ports.clock.wallMs()));
        await ctx.sleep(10_000, { id });
      };
      await Promise.all(pages.map(fetchPage));
    });
    const app = await start({ crawl });
    const updates: unknown[] = [];
    const read = async () => {
      for await (const update of app.graphs.crawl.stream([1, 2, 3], { threadId: "t" })) updates.push(update);
    };
    await ports.settle(read());
    expect(times).toHaveLength(3);
    expect(times[2]! - times[0]!).toBeGreaterThanOrEqual(1_900);
    expect(JSON.stringify(updates)).not.toContain("ctx.limit");
  });

  it("is selected by a node's function from the run's context", async () => {
    const sharedLimit = ({ context }: { context: Record<string, unknown> }) => ({
      ...limit,
      name: `search/${context.customer}`,
      requests: { perMinute: 1, burst: 1 },
    });
    const graph = new StateGraph({ query: Annotation() })
      .addNode("search", () => ({}), { sharedLimit })
      .addEdge(START, "search")
      .compile({ name: "search" });
    const { start, ports } = createDeployment();
    const app = await start({ graph });
    const search = (customer: string, threadId: string) =>
      ports.settle(app.graphs.graph.invoke({}, { threadId, context: { customer } }));
    await search("a", "1");
    await search("b", "2");
    await expect(search("a", "3")).rejects.toEqual(errorWith("ResourceExhausted"));
  });
});
