/** A woken workflow takes the signals that its thread already has without further pauses. */
import { expect, test } from "vitest";
import { z } from "zod";
import { AgentmaticError, type NodeRunContext, type Saver, workflow } from "../../../../src/mod.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { listSignalPayloads } from "../../../support/runs/signals.ts";
import { createDeployment } from "../job-apps.ts";

const range = (length: number) => Array.from({ length }, (_, index) => index);
type Wait = (ctx: NodeRunContext) => Promise<unknown>;

/** Collects `count` payloads, in rounds of `perRound`. */
const defineCollector = (count: number, perRound: number, wait: Wait = (ctx) => ctx.waitForSignal("item")) =>
  workflow("job", async (earlier: unknown[], ctx): Promise<unknown[]> => {
    const items = [...earlier];
    do items.push(await wait(ctx));
    while (items.length < count && items.length % perRound !== 0);
    return items.length < count ? await ctx.continueAsNew(items) : items;
  });

async function deployWithSignals(payloads: readonly unknown[]) {
  const deployment = createDeployment();
  const store = deployment.openStore();
  for (const payload of payloads)
    await sendSignal(store, { threadId: "r", name: "item", payload, options: {} }, deployment.ports);
  return { ...deployment, listLeft: () => listSignalPayloads(store, "r") };
}

async function collect(job: ReturnType<typeof defineCollector>, payloads: readonly unknown[]) {
  const { ports, start, openStore, listLeft } = await deployWithSignals(payloads);
  const run = await (await start({ job })).graphs.job.submit([], { runId: "r" });
  const items = await ports.settle(run.result());
  const pauses = (await openStore().getRun("r"))!.state.attempt - 1;
  return { items, pauses, left: await listLeft() };
}

test("a backlog costs one pause for every hundred signals, across rounds", async () => {
  expect(await collect(defineCollector(210, 20), range(211))).toEqual({ items: range(210), pauses: 3, left: [210] });
});

test("a wait pauses once no signal is left, and then times out", async () => {
  const job = defineCollector(3, 3, async (ctx) => (await ctx.waitForSignal("item", { timeoutMs: 5_000 })) ?? "late");
  expect(await collect(job, range(2))).toEqual({ items: [0, 1, "late"], pauses: 2, left: [] });
});

test("a queued signal that fails the wait's schema stays without its payload", async () => {
  const job = defineCollector(3, 3, (ctx) => ctx.waitForSignal("item", { schema: z.number() }));
  expect(await collect(job, [0, "bad", 1, "bad", 2])).toEqual({ items: [0, 1, 2], pauses: 1, left: [null, null] });
});

test("a wait in a race pauses", async () => {
  const job = defineCollector(3, 3, (ctx) => Promise.race([ctx.waitForSignal("item"), new Promise(() => {})]));
  expect(await collect(job, range(3))).toEqual({ items: range(3), pauses: 3, left: [] });
});

test("a signal that no wait awaits yet wakes nothing, and reaches a later wait", async () => {
  const { ports, start, openStore } = createDeployment();
  const store = openStore();
  const job = workflow("job", async (_: number, ctx) => [
    await ctx.waitForSignal("go"),
    await ctx.waitForSignal("item"),
  ]);
  const run = await (await start({ job }, { store })).graphs.job.submit(0);
  await ports.advance(500);
  await ports.settle(run.signal("item", 2));
  await ports.advance(500);
  expect((await store.getRun(run.id))!.state).toMatchObject({ status: "interrupted", attempt: 1 });
  await ports.settle(run.signal("go", 1));
  expect(await ports.settle(run.result())).toEqual([1, 2]);
});

/** Returns a store that is unreachable from the `at`th write after `cutAt(at)`. */
function openCuttable(saver: Saver, kind: string): { store: Saver; cutAt(at: number): void; isCut(): boolean } {
  let writesLeft = Number.POSITIVE_INFINITY;
  const guard =
    <Args extends unknown[], T>(call: (...args: Args) => T | Promise<T>, isWrite = true) =>
    async (...args: Args) => {
      if ((isWrite ? --writesLeft : writesLeft) <= 0) throw new AgentmaticError("Unavailable", "The store is cut off.");
      return await call.apply(saver, args);
    };
  const store = overrideMethods<Saver>(saver, {
    kind,
    commit: guard(saver.commit),
    putWrites: guard(saver.putWrites),
    putDocument: guard(saver.putDocument),
    claim: guard(saver.claim, false),
    renew: guard(saver.renew, false),
    updateRun: guard(saver.updateRun, false),
    beat: guard(saver.beat, false),
  });
  const cutAt = (at: number) => {
    writesLeft = at;
  };
  return { store, cutAt, isCut: () => writesLeft <= 0 };
}

test.each(["memory", "s3"])("each signal is taken once, whichever write of a %s store fails", async (kind) => {
  const job = defineCollector(5, 2);
  let at = 1;
  for (; ; at++) {
    const { ports, start, openStore, listLeft } = await deployWithSignals(range(6));
    const { store, cutAt, isCut } = openCuttable(openStore(), kind);
    const dying = await start({ job }, { store });
    cutAt(at);
    await dying.graphs.job.submit([], { runId: "r" });
    await ports.advance(500);
    await ports.settle(dying.close({ drainMs: 0 }));
    // An app whose timers are marked as virtual makes no recovery sweeps.
    const sweeping = { ...ports, timers: { after: ports.timers.after.bind(ports.timers) } };
    const next = await start({ job }, { store: overrideMethods<Saver>(openStore(), { kind }), ports: sweeping });
    expect(await ports.settle(next.graphs.job.run("r").result(), { limitMs: 120_000 }), `write ${at}`).toEqual(
      range(5),
    );
    expect(await listLeft(), `write ${at}`).toEqual([5]);
    await ports.settle(next.close({ drainMs: 0 }));
    if (!isCut()) break;
  }
  expect(at).toBeGreaterThan(9);
});
