import { expect, test } from "vitest";
import { Command, entrypoint, MemorySaver, raceWaits } from "../../../../../src/mod.ts";
import { sendSignal } from "../../../../../src/storage/waits/messages/send-signal.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { inApp } from "../../../../support/in-app.ts";

test.each([
  { delayMs: 500, outcome: "accepted", winner: "approved" },
  { delayMs: 2_000, outcome: "FailedPrecondition", winner: "expired" },
])("an answer after $delayMs ms without timers ends a race as $winner", async ({ delayMs, outcome, winner }) => {
  const ports = virtualPorts();
  const checkpointer = new MemorySaver();
  const thread = { threadId: "t", onWait: "return" } as const;
  const offer = entrypoint("offer", (_: unknown, ctx) =>
    raceWaits(ctx, { approved: { interrupt: "Approve?" }, expired: { sleep: 1_000 } }),
  );
  const graph = (await inApp({ offer }, checkpointer, ports, { background: false })).graphs.offer;
  await ports.settle(graph.invoke({}, thread));
  await ports.advance(delayMs);
  const answering = graph.invoke(new Command({ resume: true }), thread).then(() => "accepted");
  expect(await ports.settle(answering.catch(({ code }) => code))).toBe(outcome);
  await inApp({ offer }, checkpointer, ports);
  await ports.advance(5_000);
  expect((await graph.getState({ threadId: "t" }))?.values).toMatchObject({ name: winner });
});

test.each([
  { name: "withdrawn", outcome: "FailedPrecondition", winner: "withdrawn" },
  { name: "unrelated", outcome: "accepted", winner: "approved" },
])("an answer after the undelivered signal $name ends a race as $winner", async ({ name, outcome, winner }) => {
  const ports = virtualPorts();
  const checkpointer = new MemorySaver();
  const thread = { threadId: "t", onWait: "return" } as const;
  const offer = entrypoint("offer", (_: unknown, ctx) =>
    raceWaits(ctx, { approved: { interrupt: "Approve?" }, withdrawn: { signal: "withdrawn" } }),
  );
  const graph = (await inApp({ offer }, checkpointer, ports, { background: false })).graphs.offer;
  await ports.settle(graph.invoke({}, thread));
  await sendSignal(checkpointer, { threadId: "t", name, payload: null, options: {} }, ports);
  await ports.advance(10);
  const answering = graph.invoke(new Command({ resume: true }), thread).then(() => "accepted");
  expect(await ports.settle(answering.catch(({ code }) => code))).toBe(outcome);
  await inApp({ offer }, checkpointer, ports);
  await ports.advance(5_000);
  expect((await graph.getState({ threadId: "t" }))?.values).toMatchObject({ name: winner });
});
