/** `Promise.race` over waits that all end during one pause. */
import { expect, test } from "vitest";
import { entrypoint, MemorySaver, type NodeContext } from "../../../../src/mod.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { abandonWaits, untilPause } from "../../../support/runs/until-pause.ts";

const thread = { threadId: "t" };
const signals = [
  { name: "b", payload: "first" },
  { name: "a", payload: "second" },
];

test.each<[string, (ctx: NodeContext, loser: Promise<unknown>) => Promise<unknown>]>([
  ["a later wait", (ctx) => ctx.waitForSignal("a")],
  ["its own promise", (_ctx, loser) => loser],
  ["its own promise after another pause", (ctx, loser) => ctx.sleep(1_000).then(() => loser)],
])("the older signal wins, and %s gets the other at every crash point", async (_how, readLoser) => {
  const graph = entrypoint("race", async (_: unknown, ctx) => {
    const a = ctx.waitForSignal("a");
    const winner = await Promise.race([a, ctx.waitForSignal("b").then((text) => `b: ${text}`)]);
    return [winner, await readLoser(ctx, a)];
  });
  const { values } = await checkCrashes({ graph, input: {}, signals, ports: virtualPorts });
  expect(values).toEqual(["b: first", "second"]);
});

test.each([
  [30_000, ["sent", "none"]],
  [90_000, ["timed out", "sent"]],
])("a signal sent after %i ms of a sleep is seen once, also by the thread's next run", async (sentAtMs, seen) => {
  const [checkpointer, ports] = [new MemorySaver(), virtualPorts()];
  const define = () =>
    entrypoint({ name: "race", checkpointer, ports }, async (isRace: boolean, ctx) => {
      if (!isRace) return (await ctx.waitForSignal("go", { timeoutMs: 1_000 })) ?? "none";
      return await Promise.race([ctx.sleep(60_000).then(() => "timed out"), ctx.waitForSignal("go")]);
    });
  const stopped = define();
  await ports.settle(untilPause(stopped, true, thread));
  await abandonWaits(stopped);
  await ports.advance(sentAtMs);
  await ports.settle(stopped.signal("t", "go", "sent"));
  await ports.advance(120_000);
  const graph = define();
  const first = await ports.settle(graph.invoke(null, thread));
  expect([first, await ports.settle(graph.invoke(false, thread))]).toEqual(seen);
});

test("the members of Promise.all end in one wake-up", async () => {
  let executions = 0;
  const ports = virtualPorts();
  const graph = entrypoint({ name: "all", checkpointer: new MemorySaver(), ports }, (_: unknown, ctx) => {
    executions++;
    return Promise.all([ctx.sleep(1_000), ctx.sleep(1_000), ctx.sleep(1_000)]);
  });
  await ports.settle(graph.invoke({}, thread));
  expect(executions).toBe(2);
});

test("a deadline that each race of a loop shares leaves a later signal unconsumed", async () => {
  const [checkpointer, ports] = [new MemorySaver(), virtualPorts()];
  const define = () =>
    entrypoint({ name: "race", checkpointer, ports }, async (_: unknown, ctx) => {
      const deadline = ctx.sleep(60_000).then(() => "timed out");
      const seen: unknown[] = [];
      while (seen.at(-1) !== "timed out") seen.push(await Promise.race([ctx.waitForSignal("go"), deadline]));
      return [...seen, (await ctx.waitForSignal("go", { timeoutMs: 1_000 })) ?? "none"];
    });
  const stopped = define();
  await ports.settle(stopped.signal("t", "go", "early"));
  await ports.settle(untilPause(stopped, {}, thread));
  await ports.advance(10_000);
  await abandonWaits(stopped);
  await ports.advance(90_000);
  await ports.settle(stopped.signal("t", "go", "late"));
  expect(await ports.settle(define().invoke(null, thread))).toEqual(["early", "timed out", "late"]);
});
