/** A request that does not halt a run still leaves a line in its log. */
import { setTimeout as delay } from "node:timers/promises";
import { generateText, streamText } from "ai";
import { afterAll, expect, test, vi } from "vitest";
import { repeatable, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { durableCall } from "../../../../src/sdk/ai-sdk/durable/durable-call.ts";
import { scriptedModel } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { startLoopbackService } from "../../../support/network/loopback-service.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";

const service = await startLoopbackService();
afterAll(() => service[Symbol.dispose]());

const post = async () => void (await (await fetch(`${service.url}/charge`, { method: "POST" })).text());

/** Runs the body and a pause, and counts the lines about the network. */
async function countLines(body: (ctx: WorkflowContext<string>) => unknown): Promise<number> {
  const flow = workflow("flow", async (_: string, ctx) => {
    await body(ctx);
    await pauseBriefly(ctx);
  });
  const app = await inApp({ flow });
  const { id, result } = await app.graphs.flow.submit("");
  await result();
  return (await app.runs.getLog({ runId: id })).lines.filter(({ message }) => message.includes("#requests")).length;
}

test("a request that ends before a task beside it gets one line, however often it is replayed", async () => {
  const lineCount = await countLines((ctx) => {
    const posted = post();
    void ctx.task("answer", () => posted.then(() => delay(1)));
    return ctx.task("slower", () => posted.then(() => delay(1)));
  });
  expect(lineCount).toBe(1);
});

test("a request in a task or in repeatable gets none", async () => {
  expect(await countLines((ctx) => repeatable(post).then(() => ctx.task("post", post)))).toBe(0);
});

test("the callbacks of a model call belong to that call", async () => {
  const callback = vi.fn(post);
  const settings = { model: scriptedModel(["One.", "Two."]), prompt: "Count." };
  const lineCount = await countLines(async (ctx) => {
    await durableCall(ctx, { id: "a" }, (wrap) => generateText(wrap({ ...settings, onStepFinish: callback })));
    await durableCall(ctx, { id: "b" }, (wrap) => streamText(wrap({ ...settings, onChunk: callback })).text);
  });
  expect([lineCount, callback.mock.calls.length > 1]).toEqual([0, true]);
});

test("a request does not halt a cleanup handler", async () => {
  const release = vi.fn();
  const flow = workflow(
    { name: "flow", cleanup: (_input, _info, ctx) => post().then(() => ctx.task("release", release)) },
    (_: string) => Promise.reject(new Error("declined")),
  );
  await expect((await inApp({ flow })).graphs.flow.invoke("", { threadId: "t" })).rejects.toThrow("declined");
  expect(release).toHaveBeenCalledTimes(1);
});
