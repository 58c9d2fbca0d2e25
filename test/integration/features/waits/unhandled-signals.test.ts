/** A signal that a run cannot take any more is named wherever the run's end is reported. */
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { formatPresent } from "../../../../bin/commands/cluster/format/format-run.ts";
import { MemorySaver, workflow } from "../../../../src/mod.ts";
import { runFromWire, runToWire } from "../../../../src/server/rpc/runs/run-conversion.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";

/** Starts a run that is past its only wait, and ends when `finish` is called. */
async function startLate(saver = new MemorySaver()) {
  const [started, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const contract = workflow("contract", async (_: number, ctx) => {
    await ctx.waitForSignal("reply", { timeoutMs: 1 });
    await ctx.task("tell", () => {
      started.resolve();
      return gate.promise;
    });
  });
  const [onRunEnd, bodies] = [vi.fn(), [] as string[]];
  const fetch = async (_url: unknown, init?: RequestInit) => {
    bodies.push(String(init!.body));
    return new Response();
  };
  const webhooks = { secret: `whsec_${btoa("s".repeat(32))}`, hosts: ["hooks.example"], fetch };
  const app = await inApp({ contract }, saver, undefined, { onRunEnd, webhooks });
  await app.runs.submit({ graph: "contract", runId: "c", input: 0, webhook: "https://hooks.example/" });
  await started.promise;
  const run = app.graphs.contract.run("c");
  const finish = () => {
    gate.resolve();
    return run.result();
  };
  return { app, run, onRunEnd, bodies, finish };
}

test("the status, onRunEnd, the webhook, the log and the command line name it", async () => {
  const { app, run, onRunEnd, bodies, finish } = await startLate();
  await run.signal("reply", 1);
  await run.signal("reply", 2);
  await app.runs.signal({ threadId: "c", name: "other" });
  expect(await run.get()).not.toHaveProperty("unhandledSignals");
  await finish();
  const named = {
    unhandledSignals: [
      { name: "reply", count: 2 },
      { name: "other", count: 1 },
    ],
  };
  const view = await app.runs.get("c");
  const webhook = await until(() => bodies.find((body) => body.includes("run.succeeded")), { what: "the webhook" });
  await until(() => onRunEnd.mock.calls.length, { what: "the report" });
  const reports = [await run.get(), view, (await app.runs.wait("c")).run, runFromWire("run", runToWire(view))];
  for (const report of [...reports, onRunEnd.mock.calls[0]![0], JSON.parse(webhook).data.run])
    expect(report).toMatchObject(named);
  const text = expect.stringContaining('"reply" (2 times), "other"');
  expect(await app.runs.getLog({ runId: "c" })).toMatchObject({ lines: [{ level: "warn", message: text }] });
  expect(formatPresent(view, undefined, "")).toEqual(text);
});

test("the sender is told if the run ends while its signal is being stored", async () => {
  const saver = new MemorySaver();
  const { run, finish } = await startLate(saver);
  const send = saver.waits.send.bind(saver.waits);
  vi.spyOn(saver.waits, "send").mockImplementation(async (message) => {
    await finish();
    return await send(message);
  });
  await expect(run.signal("reply")).rejects.toThrow(errorWith("FailedPrecondition"));
});

const digest = workflow("digest", async (_: number, ctx) => {
  await ctx.waitForSignal("close");
  const batch: unknown[] = [];
  for (;;) {
    const next = await ctx.waitForSignal("notice", { timeoutMs: 1 });
    if (next === undefined) return batch;
    batch.push(next);
  }
});

test("a run gets a signal from behind a burst, then the whole burst in order, and leaves none", async () => {
  const ports = virtualPorts();
  const { graphs } = await inApp({ digest }, new MemorySaver(), ports);
  const run = await ports.settle(graphs.digest.submit(0));
  const notices = Array.from({ length: 60 }, (_, index) => `${index}`.padEnd(2_000));
  for (const notice of notices) await ports.settle(run.signal("notice", notice));
  await ports.settle(run.signal("close"));
  expect(await ports.settle(run.result())).toEqual(notices);
  expect(await ports.settle(run.get())).not.toHaveProperty("unhandledSignals");
});

test("a signal that fails its wait's schema is unhandled, and gets a line in the run's log without its payload", async () => {
  const schema = z.object({ cents: z.number() });
  const order = workflow("order", (_: number, ctx) => ctx.waitForSignal("paid", { schema }));
  const app = await inApp({ order }, new MemorySaver(), undefined, { logger: { log() {} } });
  const run = await app.graphs.order.submit(0);
  const readLog = async () => (await app.runs.getLog({ runId: run.id })).lines;
  await run.signal("paid", { cents: "forty" });
  await until(async () => (await readLog()).length, { what: "the line" });
  await run.signal("paid", { cents: 40 });
  expect(await run.result()).toEqual({ cents: 40 });
  expect(await run.get()).toMatchObject({ unhandledSignals: [{ name: "paid", count: 1 }] });
  expect(await readLog()).toMatchObject([
    { level: "warn", message: expect.stringContaining('Discarded a signal "paid"') },
    { level: "warn", message: expect.stringContaining('unhandled: "paid"') },
  ]);
  expect(JSON.stringify(await readLog())).not.toContain("forty");
});

const picky = workflow("picky", async (_: number, ctx) => [
  await ctx.waitForSignal("item", { schema: z.number() }),
  await ctx.waitForSignal("item"),
]);

test("no later wait takes a discarded signal, whichever write a crash hits", async () => {
  const signals = ["invalid", 1, "next"].map((payload) => ({ name: "item", payload }));
  const report = await checkCrashes({ graph: picky, input: 0, signals, ports: virtualPorts });
  expect(report).toMatchObject({ values: [1, "next"] });
});

test("discarded signals do not fill a thread, and keep their idempotency keys", async () => {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const { graphs } = await inApp({ picky }, saver, ports, { logger: { log() {} } });
  const run = await ports.settle(graphs.picky.submit(0));
  const send = (index: number) => ports.settle(run.signal("item", "invalid", { idempotencyKey: `${index}` }));
  for (let index = 0; index < 120; index++) {
    await send(index);
    await ports.advance(1);
  }
  await ports.advance(20_000);
  expect((await saver.waits.readMail(run.id)).messages.length).toBeLessThan(110);
  expect([await send(0), await send(119)]).toEqual([{ duplicate: true }, { duplicate: true }]);
});
