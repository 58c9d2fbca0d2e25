/** A child is never lost between its parent's cancellation and retry, or because it cannot start. */

import { describe, expect, test, vi } from "vitest";
import { MemorySaver, type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";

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
    // A cleanup handler of the parent would wait for the child.
    const order = workflow("order", (_: unknown, ctx) => body(ctx));
    const app = await inApp({ order, ship }, new MemorySaver(), ports);
    const run = await ports.settle(app.graphs.order.submit(1));
    await ports.advance(10_000);
    await ports.settle(run.cancel());
    await ports.settle(run.result()).catch(() => undefined);
    await ports.settle(run.retry({ afterCleanup: true }));
    expect(events).toEqual([]);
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
    expect(events).toEqual(["voided", "sent"]);
  });

  test("continues a child that the parent has only started", async () => {
    const { ports, events, run } = await cancelAndRetry(25_000, startOnly);
    await ports.settle(run.result());
    expect(events).toEqual(["voided", "sent"]);
  });

  test("is withdrawn by a second cancellation", async () => {
    const { ports, events, run } = await cancelAndRetry(25_000, startOnly);
    await ports.advance(1_000);
    await ports.settle(run.cancel());
    await ports.advance(200_000);
    expect(events).toEqual(["voided"]);
  });
});

describe("a started child that cannot be admitted", () => {
  const receipt = workflow("receipt", (order: string) => `receipt for ${order}`);

  test.each([
    ["object", receipt],
    ["name", "receipt"],
  ])("leaves a failed run that can be retried after a deploy, if called by %s", async (_how, child) => {
    const [ports, saver, onRunEnd] = [virtualPorts(), new MemorySaver(), vi.fn()];
    const checkout = workflow("checkout", (order: string, ctx) =>
      ctx.startChild(child as string, order, { detached: true }),
    );
    const before = await inApp({ checkout }, saver, ports, { onRunEnd });
    const { runId } = await ports.settle(before.graphs.checkout.invoke("7", { threadId: "t" }));
    await ports.advance(1_000);
    const error = { code: "FailedPrecondition", message: expect.stringContaining('no worker serves "receipt"') };
    expect(await before.runs.get(runId)).toMatchObject({ status: "failed", error });
    expect(onRunEnd).toHaveBeenCalledWith(expect.objectContaining({ runId, status: "failed" }));
    await ports.settle(before.close());

    const after = await inApp({ checkout, receipt }, saver, ports);
    await ports.settle(after.runs.retry(runId));
    expect(await ports.settle(after.runs.wait(runId))).toMatchObject({ output: "receipt for 7" });
  });

  test("fails the call that waits for it, until the parent is retried after a deploy", async () => {
    const [ports, saver] = [virtualPorts(), new MemorySaver()];
    const checkout = workflow("checkout", async (order: string, ctx) =>
      ctx.waitForChild(await ctx.startChild(receipt, order)),
    );
    const before = await inApp({ checkout }, saver, ports);
    const run = await ports.settle(before.graphs.checkout.submit("7"));
    await expect(ports.settle(run.result())).rejects.toThrow('no worker serves "receipt"');
    await ports.settle(run.retry());
    await expect(ports.settle(run.result())).rejects.toThrow('no worker serves "receipt"');
    await ports.settle(before.close());

    const after = await inApp({ checkout, receipt }, saver, ports);
    await ports.settle(after.runs.retry(run.id));
    expect(await ports.settle(after.runs.wait(run.id))).toMatchObject({ output: "receipt for 7" });
  });

  test.each([
    ["has a key", { key: (account: string) => account }, {}, "InvalidArgument"],
    ["has a rule that excludes the store", {}, { residency: "eu" }, "ResidencyViolation"],
    ["gets too large a context", {}, { context: { text: "x".repeat(2 ** 20) } }, "InvalidArgument"],
  ])("makes startChild throw if it %s, and so cannot have a run", async (_why, declared, options, code) => {
    const sync = workflow({ name: "sync", ...declared }, (account: string) => account);
    const checkout = workflow("checkout", (order: string, ctx) =>
      ctx.startChild("sync", order, { detached: true, ...options }).catch((error: { code: string }) => error.code),
    );
    const app = await inApp({ checkout, sync });
    expect(await app.graphs.checkout.invoke("7", { threadId: "t" })).toBe(code);
  });
});

test.each(["fails", "is cancelled"])("a retry needs the flag if a grandchild with a cleanup %s", async (ending) => {
  const ports = virtualPorts();
  let isBroken = ending === "fails";
  const hold = workflow({ name: "hold", cleanup: () => {} }, async (_: unknown, ctx) => {
    if (isBroken) throw new Error("broken");
    await ctx.sleep(100_000);
    return "held";
  });
  const ship = workflow("ship", (_: unknown, ctx) => ctx.runChild(hold, 1));
  const order = workflow("order", (_: unknown, ctx) => ctx.runChild(ship, 1));
  const app = await inApp({ order, ship, hold }, new MemorySaver(), ports);
  const run = await ports.settle(app.graphs.order.submit(1));
  await ports.advance(10_000);
  await ports.settle(run.cancel());
  await ports.settle(run.result()).catch(() => undefined);
  isBroken = false;
  const refusal = errorWith("FailedPrecondition", { reason: "retry-cleaned-up" }, '"hold"', "afterCleanup");
  await expect(ports.settle(run.retry())).rejects.toEqual(refusal);
  await ports.settle(run.retry({ afterCleanup: true }));
  expect(await ports.settle(run.result())).toBe("held");
});
