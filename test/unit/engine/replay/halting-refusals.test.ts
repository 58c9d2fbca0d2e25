/** After a halting refusal nothing acts, until the run is retried or cancelled. */

import { expect, test } from "vitest";
import {
  Annotation,
  type CleanupHandler,
  Command,
  MemorySaver,
  START,
  StateGraph,
  workflow,
} from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { dayMs, refusedWith, retryPolicy } from "./test-thread.ts";

/** A parent with two children that a deploy refuses, and a third that sleeps. */
async function haltParent() {
  const ports = virtualPorts();
  const acted: string[] = [];
  const deploy = { hasId: false };
  const cleanup =
    (name: string): CleanupHandler =>
    (_, { reason }) =>
      void acted.push(`${name} ${reason}`);
  const pay = workflow({ name: "pay", cleanup: cleanup("pay") }, async (_: number, ctx) => {
    await ctx.task({ name: "charge", ...(deploy.hasId && { id: "a" }) }, () => {});
    await ctx.sleep(60_000);
    return "paid";
  });
  const ship = workflow({ name: "ship", cleanup: cleanup("ship") }, (_: number, ctx) => ctx.sleep(dayMs));
  const options = { name: "order", retryPolicy, cleanup: cleanup("order") };
  const parent = workflow(options, async (_: number, ctx) => {
    try {
      return await Promise.all([ctx.runChild(pay, 1), ctx.runChild(pay, 2), ctx.runChild(ship, 3)]);
    } catch {
      return await ctx.task("refund", () => acted.push("refund"));
    }
  });
  const { order } = (await inApp({ order: parent, pay, ship }, undefined, ports)).graphs;
  const run = await ports.settle(order.submit(0, { threadId: "t" }));
  await ports.advance(30_000);
  deploy.hasId = true;
  await expect(ports.settle(run.result())).rejects.toEqual(refusedWith("replay-id-added"));
  await ports.advance(60_000);
  expect(acted).toEqual([]);
  return { ports, acted, deploy, order, run };
}

test("one retry continues all children of a halted parent", async () => {
  const { ports, acted, deploy, order } = await haltParent();
  deploy.hasId = false;
  expect(await ports.settle(order.invoke(null, { threadId: "t" }))).toEqual(["paid", "paid", undefined]);
  expect(acted).toEqual([]);
});

test("cancelling a halted parent runs every cleanup handler once", async () => {
  const { ports, acted, run } = await haltParent();
  await ports.settle(run.cancel());
  await ports.settle(run.cancel());
  await ports.advance(60_000);
  expect(acted.sort()).toEqual(["order cancelled", "pay cancelled", "pay cancelled", "ship cancelled"]);
  expect((await run.get()).status).toBe("cancelled");
});

test("new input cleans up after a halted parent and its children", async () => {
  const { ports, acted, order } = await haltParent();
  await ports.settle(order.invoke(1, { threadId: "t", onWait: "return" }));
  await ports.advance(30_000);
  expect(acted.sort()).toEqual(["order cancelled", "pay cancelled", "pay cancelled", "ship cancelled"]);
});

test("a node's error handler does not act", async () => {
  const checkpointer = new MemorySaver();
  const acted: string[] = [];
  const release = (options: { id?: string }) =>
    new StateGraph({ isApproved: Annotation<unknown>() })
      .addNode(
        "pay",
        async (_, ctx) => {
          await ctx.task({ name: "charge", ...options }, () => {});
          return { isApproved: ctx.interrupt("ok?") };
        },
        { errorHandler: () => void acted.push("handler") },
      )
      .addEdge(START, "pay")
      .compile({ checkpointer, replay: "named" });
  await release({}).invoke({}, { threadId: "t" });
  const answer = release({ id: "a" }).invoke(new Command({ resume: true }), { threadId: "t" });
  await expect(answer).rejects.toEqual(refusedWith("replay-id-added"));
  expect(acted).toEqual([]);
});
