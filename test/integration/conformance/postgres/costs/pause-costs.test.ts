/**
 * The calls that an app makes to Postgres for one run, each of which is one statement. Time advances only while none is in flight.
 */
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { type NodeRunContext, workflow } from "../../../../../src/mod.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { interceptSaver } from "../../../../support/faults/intercept-saver.ts";
import { inApp } from "../../../../support/in-app.ts";
import { PostgresFixture } from "../fixture.ts";

/** Heartbeats and polls serve all runs at once. */
const periodic = /^(?:beat|members|renew|listOwnedRunIds|listLiveRunIds|listRuns|readIncarnation)$/;
const idleTurns = 20;

interface Scenario {
  readonly wait?: (ctx: NodeRunContext) => unknown;
  readonly concurrency?: number;
  readonly wake?: "signal" | "answer";
}

async function listCalls({ wait, concurrency, wake }: Scenario): Promise<string[]> {
  await using fixture = await PostgresFixture.open();
  const [ports, saver] = [virtualPorts(), await fixture.saver()];
  const inFlight = new Set<unknown>();
  let calls: string[] = [];
  const store = interceptSaver(saver, (method, [first], call) => {
    const result = call();
    const isPeriodic = periodic.test(method) || (first as { prefix?: string } | undefined)?.prefix === "timer/";
    if (!isPeriodic) calls.push(method);
    inFlight.add(result);
    void Promise.allSettled([result]).then(() => inFlight.delete(result));
    return result;
  });
  const advance = async (ms: number) => {
    for (let passedMs = 0; passedMs < ms; passedMs += 50) {
      for (let turns = 0; turns < idleTurns; turns = inFlight.size > 0 ? 0 : turns + 1) {
        await Promise.allSettled(inFlight);
        await setImmediate();
      }
      await ports.advance(50);
    }
  };
  const job = workflow({ name: "job", ...(concurrency && { concurrency }) }, async (_: number, ctx) => {
    await ctx.task("first", () => 1);
    if (!wait) return;
    await wait(ctx);
    await ctx.task("second", () => 2);
  });
  const app = await inApp({ job }, store, ports);
  // The first run fills the caches.
  for (const runId of ["first", "second"]) {
    calls = [];
    await app.graphs.job.submit(0, { runId });
    await advance(1_500);
    const run = app.graphs.job.run(runId);
    if (wake === "signal") await run.signal("go", true);
    if (wake === "answer") {
      const before = [...calls];
      const [question] = (await run.get()).interrupts;
      calls = before;
      await run.answer(question!.id, true);
    }
    await advance(1_000);
  }
  const listed = [...calls];
  expect(await app.runs.get("second")).toMatchObject({ status: "succeeded" });
  await app.close({ drainMs: 0 });
  return listed;
}

const start = ["admit", "commit"];
const pause = [...start, "commit"];
const end = ["putWrites", "commit"];

test.each<[string, Scenario, string[]]>([
  ["one task", {}, [...start, "commit"]],
  ["two tasks and a short sleep", { wait: (ctx) => ctx.sleep(1) }, [...start, "putWrites", ...end]],
  ["two tasks and a sleep", { wait: (ctx) => ctx.sleep(1_200) }, [...pause, "wake", ...end]],
  [
    "two tasks and a signal",
    { wait: (ctx) => ctx.waitForSignal("go"), wake: "signal" },
    [...pause, "getRun", "getRun", "send", "wake", ...end],
  ],
])("%s", async (_name, scenario, expected) => {
  expect(await listCalls(scenario)).toEqual(expected);
});

// Some of these calls overlap, so their order varies.
test.each<[string, Scenario, number]>([
  ["two tasks and a question", { wait: (ctx) => ctx.interrupt("ok?"), wake: "answer" }, 16],
  // Two of them store and delete the line's reminder, which the runs of a busy line share.
  ["one task under a limit", { concurrency: 1 }, 12],
])("%s", async (_name, scenario, maxCalls) => {
  const calls = await listCalls(scenario);
  expect(calls.length, calls.join()).toBeLessThanOrEqual(maxCalls);
});
