/** Requests that cannot have their effect are refused, so that none is accepted and then lost. */
import { describe, expect, it } from "vitest";
import { workflow } from "../../../src/mod.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { createDeployment } from "./job-apps.ts";

const order = workflow("order", async (plan: string, ctx) => {
  if (plan === "sleep") await ctx.sleep(5_000);
  if (plan === "ask") return ctx.interrupt("Ship?");
  return plan === "signal" ? await ctx.waitForSignal("paid", { timeoutMs: 5_000 }) : plan;
});

async function deploy() {
  const { start, ports } = createDeployment();
  return { ports, ...(await start({ order })).graphs };
}

describe("submit to a waiting thread", () => {
  it.each([
    ["sleep", {}],
    ["signal", {}],
    ["delayed", { delayMs: 5_000 }],
  ])("throws ThreadBusy while its run waits: %s", async (plan, options) => {
    const { order, ports } = await deploy();
    const first = { threadId: "t", runId: "first", ...options };
    await order.submit(plan, first);
    await ports.advance(100);
    for (const busy of [{}, { whenBusy: "enqueue" }, { whenBusy: "reject" }] as const)
      await expect(order.submit("next", { threadId: "t", ...busy })).rejects.toEqual(errorWith("ThreadBusy"));
    expect((await order.submit(plan, first)).id).toBe("first");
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
