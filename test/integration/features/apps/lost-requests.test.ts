/** Requests that cannot have their effect are refused, so that none is accepted and then lost. */
import { describe, expect, it } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { workflow } from "../../../../src/mod.ts";
import { DocumentCollection } from "../../../../src/scheduler/documents/document-collection.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const order = workflow("order", async (plan: string, ctx) => {
  if (plan === "sleep") await ctx.sleep(5_000);
  if (plan === "ask") return ctx.interrupt("Ship?");
  return plan === "signal" ? await ctx.waitForSignal("paid", { timeoutMs: 5_000 }) : plan;
});

async function deploy() {
  const { start, ports } = createDeployment();
  const { graphs, runs } = await start({ order });
  return { ports, runs, ...graphs };
}

describe("submit to a waiting thread", () => {
  it.each([
    ["sleep", {}],
    ["signal", {}],
    ["delayed", { delayMs: 5_000 }],
  ])("throws ThreadBusy while its run waits: %s", async (plan, options) => {
    const { order, runs, ports } = await deploy();
    const first = { threadId: "t", runId: "first", ...options };
    await order.submit(plan, first);
    await ports.advance(100);
    for (const busy of [{}, { whenBusy: "enqueue" }, { whenBusy: "reject" }] as const) {
      const next = { threadId: "t", ...busy };
      await expect(order.submit("next", next)).rejects.toEqual(errorWith("ThreadBusy"));
      await expect(runs.submit({ graph: "order", input: "next", ...next })).rejects.toEqual(errorWith("ThreadBusy"));
    }
    expect((await order.submit(plan, first)).id).toBe("first");
  });

  it("returns the waiting run to a repeated request of the runs API", async () => {
    const { runs, ports } = await deploy();
    const request = { graph: "order", input: "sleep", threadId: "t", runId: "first", whenBusy: "reject" } as const;
    await runs.submit(request);
    await ports.advance(100);
    expect(await runs.submit(request)).toMatchObject({ runId: "first", status: "interrupted" });
  });

  it("queues behind held runs, unless it is told to reject", async () => {
    const { order, ports } = await deploy();
    await order.submit("sleep", { threadId: "t" });
    await order.submit("held", { threadId: "t", whenBusy: "hold" });
    await ports.advance(100);
    await expect(order.submit("no", { threadId: "t", whenBusy: "reject" })).rejects.toEqual(errorWith("ThreadBusy"));
    expect(await ports.settle((await order.submit("third", { threadId: "t" })).result())).toBe("third");
  });

  it("still replaces an unanswered question, and follows a cancelled wait", async () => {
    const { order, ports } = await deploy();
    await order.submit("ask", { threadId: "t" });
    await ports.advance(100);
    const sleeper = await order.submit("sleep", { threadId: "t" });
    await ports.advance(100);
    await sleeper.cancel();
    expect(await ports.settle((await order.submit("last", { threadId: "t" })).result())).toBe("last");
  });
});

describe.each([{}, { threadId: "t" }])("a signal to an ended run with %o", (options) => {
  it("fails", async () => {
    const { order, ports } = await deploy();
    const run = await order.submit("signal", options);
    await ports.settle(run.result());
    for (const key of [{}, { idempotencyKey: "late" }])
      await expect(run.signal("paid", 40, key)).rejects.toEqual(errorWith("FailedPrecondition"));
  });

  it("is a duplicate only if the run has consumed it", async () => {
    const { order, ports } = await deploy();
    const run = await order.submit("signal", options);
    await run.signal("unused", 1, { idempotencyKey: "a" });
    await run.signal("paid", 40, { idempotencyKey: "b" });
    expect(await ports.settle(run.result())).toBe(40);
    expect(await run.signal("paid", 40, { idempotencyKey: "b" })).toEqual({ duplicate: true });
    await expect(run.signal("unused", 1, { idempotencyKey: "a" })).rejects.toEqual(errorWith("FailedPrecondition"));
  });
});

describe("putSchedule", () => {
  const digest = { scheduleId: "digest", cron: "0 7 * * *", run: { graph: "order", input: "sales" } };

  it.each(["residency", "user", "timezone", "time_zone"])("refuses a top-level %s", async (name) => {
    const { runs } = await createDeployment().start({ order });
    await expect(runs.putSchedule({ ...digest, [name]: "eu" })).rejects.toEqual(invalidField(name));
    expect(await runs.schedules()).toEqual([]);
  });

  it.each([{ residency: "eu" }, { user: "mia" }])("refuses a top-level context with %o", async (context) => {
    const { runs } = await createDeployment().start({ order });
    await expect(runs.putSchedule({ ...digest, ...{ context } })).rejects.toEqual(invalidField("context"));
  });

  it("takes back a listed schedule, even one that an earlier release stored with such an option", async () => {
    const { start, openStore, ports } = createDeployment();
    const stored = {
      ...digest,
      residency: "eu",
      context: { user: "mia" },
      nextMs: ports.clock.wallMs() + 1e9,
      lastRunId: "r",
    };
    await new DocumentCollection(openStore(), ports, "schedule").put("digest", stored, null);
    const { runs } = await start({ order });
    const [listed] = await runs.schedules();
    expect(listed).not.toHaveProperty("residency");
    expect(await runs.putSchedule(listed!)).toMatchObject(digest);
  });

  it("refuses other unknown names, and warns about a graph that nothing serves", async () => {
    const { start, warnings } = createDeployment();
    const { runs } = await start({ order });
    await expect(runs.putSchedule({ ...digest, jitter: 5 } as typeof digest)).rejects.toEqual(invalidField("jitter"));
    expect(warnings).toEqual([]);
    await runs.putSchedule({ ...digest, run: { graph: "oder" } });
    expect(warnings).toEqual([expect.stringContaining("No worker has served")]);
  });
});

describe("a boolean option that is given as text", () => {
  it.each(["expireInterrupted", "background"])("is refused by createApp: %s", (name) => {
    expect(() => createApp({ graphs: { order }, [name]: "false" })).toThrow(invalidField(name));
  });

  it.each(["strict", "attested", "recoverOnStart"])("is refused by ClusterConfig: %s", (name) => {
    const options = { topology: "coordinator-worker", workers: ["worker:9090"], [name]: "false" } as const;
    expect(() => new ClusterConfig(options)).toThrow(invalidField(name));
  });

  it.each(["expireInterrupted", "pinVersions", "captureModelCalls"])("is refused by serveWorker: %s", async (name) => {
    const options = { graphs: [order], listen: "127.0.0.1:0", store: "memory:", [name]: "false" };
    await expect(serveWorker(options)).rejects.toEqual(invalidField(name));
  });

  it("is refused by an app's handler", async () => {
    const app = await createDeployment().start({ order });
    expect(() => app.handler({ access: "open", console: "false" as never })).toThrow(invalidField("console"));
  });
});
