import { expect, test } from "vitest";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { eachDocument } from "../../../../src/run/store/document-scans-and-updates.ts";
import { createContentRecorder } from "../../../../src/run/telemetry/tracing/content-recorder.ts";
import { ModelCallWriter } from "../../../../src/storage/model-calls/model-call-writer.ts";
import { RunExpiry } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { inApp } from "../../../support/in-app.ts";

const minuteMs = 60_000;
const review = workflow("review", async (round: number, ctx): Promise<void> => {
  await ctx.interrupt("Draft?");
  await ctx.interrupt("Publish?");
  await ctx.sleep(1_000);
  await ctx.continueAsNew(round + 1);
});

test.each([
  ["that are older than the TTL", 2.5 * minuteMs, [5, 6]],
  ["of past rounds", 1, [6]],
])("a loop loses the model calls, approvers and aliases %s", async (_which, ttlMs, kept) => {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const { runs } = await inApp({ review }, saver, ports);
  await ports.settle(runs.submit({ graph: "review", runId: "r", input: 0, context: { user: "mia" } }));
  const writer = new ModelCallWriter(saver, (await saver.getRun("r"))!.spec, createContentRecorder({})!, ports);
  await ports.advance(minuteMs);
  for (let index = 0; index < 7; index++) {
    const name = `item-${index}`;
    writer.capture(() => ({ provider: "p", model: "m", graph: "g", node: "n", prompt: [name], settings: {} }));
    await writer.flush();
    await ports.advance(1_000);
    await ports.settle(runs.resume({ threadId: "r", answer: true, runId: name, context: { user: name } }));
    await ports.advance(minuteMs);
  }

  await ports.settle(new RunExpiry(saver, { ttlMs, ports }).sweep());

  for (const prefix of ["modelcall/", "approver/", "resume/"] as const) {
    const text = (await collect(eachDocument(saver, prefix))).map(({ value }) => Buffer.from(value)).join("");
    expect([...new Set(text.match(/(?<=item-)\d/g))].map(Number).sort(), prefix).toEqual(kept);
  }
  expect(await ports.settle(runs.get("r"))).toMatchObject({ status: "interrupted", answer: { user: "item-6" } });
});
