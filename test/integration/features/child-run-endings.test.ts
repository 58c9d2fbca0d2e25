// @tier quick
/** A child is never lost between its parent's cancellation and retry, or because it cannot start. */
import { describe, expect, test } from "vitest";
import { MemorySaver, type NodeRunContext, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { inApp } from "../../support/in-app.ts";

describe("a retry while the cancelled child is still cleaning up", () => {
  async function cancelAndRetry(cleanupMs: number, body: (ctx: NodeRunContext) => unknown) {
    const ports = virtualPorts();
    const events: string[] = [];
    const ship = workflow(
      { name: "ship", cleanup: () => sleep(ports.timers, cleanupMs).then(() => void events.push("voided")) },
      async (_: unknown, ctx) => {
        await ctx.sleep(100_000);
        await ctx.task("send", () => events.push("sent"));
        return "shipped";
      },
    );
    const order = workflow({ name: "order", cleanup: () => void events.push("refunded") }, (_: unknown, ctx) =>
      body(ctx),
    );
    const app = await inApp({ order, ship }, new MemorySaver(), ports);
    const run = await ports.settle(app.graphs.order.submit(1));
    await ports.advance(10_000);
    await ports.settle(run.cancel());
    await ports.settle(run.result()).catch(() => undefined);
    await ports.settle(run.retry({ afterCleanup: true }));
    expect(events).toEqual(["refunded"]);
    return { ports, events, run };
  }
  const startOnly = async (ctx: NodeRunContext) => {
    await ctx.startChild("ship", 1);
    await ctx.sleep(200_000);
  };

  test.each([
    ["in memory", 12_000],
    ["suspended", 25_000],
  ])("continues a child that the parent awaits %s", async (_how, cleanupMs) => {
    const { ports, events, run } = await cancelAndRetry(cleanupMs, (ctx) => ctx.runChild("ship", 1));
    expect(await ports.settle(run.result())).toBe("shipped");
    expect(events).toEqual(["refunded", "voided", "sent"]);
  });

  test("continues a child that the parent has only started", async () => {
    const { ports, events, run } = await cancelAndRetry(25_000, startOnly);
    await ports.settle(run.result());
    expect(events).toEqual(["refunded", "voided", "sent"]);
  });

  test("is withdrawn by a second cancellation", async () => {
    const { ports, events, run } = await cancelAndRetry(25_000, startOnly);
    await ports.advance(1_000);
    await ports.settle(run.cancel());
    await ports.advance(200_000);
    expect(events).toEqual(["refunded", "refunded", "voided"]);
  });
});
