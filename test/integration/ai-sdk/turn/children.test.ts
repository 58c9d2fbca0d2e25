/** A turn cannot pause, so it waits in memory for the children of its tools. */
import { isStepCount, tool } from "ai";
import { expect, test } from "vitest";
import { z } from "zod";
import type { AppOptions } from "../../../../adapters/app/mod.ts";
import { MemorySaver, type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { durableTurn, generateText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";

async function startTurn(body: (ctx: NodeRunContext) => unknown, options: Pick<AppOptions, "queue" | "slots"> = {}) {
  const ports = virtualPorts();
  const cleanups: string[] = [];
  const refund = workflow(
    { name: "refund", cleanup: (_, { reason }) => void cleanups.push(reason) },
    (_: unknown, ctx) => body(ctx),
  );
  const tools = {
    refund: tool({ inputSchema: z.object({}), execute: (_, call) => toolContext(call).runChild(refund, "7") }),
  };
  const model = scriptedModel([toolCall("refund", {}), "Done."]);
  const answer = durableTurn({ name: "chat" }, async (prompt: string) => {
    const { steps } = await generateText({ model, prompt, tools, stopWhen: isStepCount(3) });
    const part = steps[0]!.content.at(-1)!;
    return part.type === "tool-result" ? part.output : String(part.type === "tool-error" && part.error);
  });
  const saver = new MemorySaver();
  const deploy = () => inApp({ answer, refund }, saver, ports, options);
  const app = await deploy();
  const ask = (timeout = 60_000) => ports.settle(app.graphs.answer("Refund order 7.", { user: "ann", timeout }));
  return { ask, app, deploy, ports, cleanups };
}

const refundIn = (ms: number) => (ctx: NodeRunContext) => ctx.sleep(ms).then(() => "refunded");

test.each([
  ["no limit", {}],
  ["one slot", { slots: 1 }],
  ["one run per user", { queue: { perKey: { concurrency: 1 } } }],
])("a tool gets the result of a slow child, with %s", async (_limit, options) => {
  const { ask, cleanups } = await startTurn(refundIn(20_000), options);
  expect(await ask()).toBe("refunded");
  expect(cleanups).toEqual([]);
});

test("a turn that moves to another process goes on waiting for the same child", async () => {
  let payouts = 0;
  const { app, deploy, ports } = await startTurn(async (ctx) => {
    await ctx.task("pay out", () => ++payouts);
    return await refundIn(30_000)(ctx);
  });
  app.graphs.answer("Refund order 7.", { user: "ann" }).catch(() => undefined);
  await ports.advance(10_000);
  await ports.settle(app.close({ drainMs: 1_000 }));
  const { runs } = await deploy();
  const turn = (await runs.list()).runs.find(({ graph }) => graph.name === "chat")!;
  expect(await ports.settle(runs.wait(turn.runId))).toMatchObject({ output: "refunded" });
  expect(payouts).toBe(1);
});

test("the turn's timeout ends the wait and the child", async () => {
  const { ask, ports, cleanups } = await startTurn(refundIn(40_000));
  await expect(ask(20_000)).rejects.toMatchObject({ code: "DeadlineExceeded" });
  await ports.advance(5_000);
  expect(cleanups).toHaveLength(1);
});

test("a child's question is the tool's error, and cancels the child", async () => {
  const { ask, ports, cleanups } = await startTurn((ctx) => ctx.interrupt("Sure?"));
  expect(await ask()).toContain('of "refund" asked a question');
  await ports.advance(5_000);
  expect(cleanups).toEqual(["cancelled"]);
});
