import { expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import {
  Command,
  createReactAgent,
  entrypoint,
  MemorySaver,
  type NodeContext,
  raceWaits,
  tool,
} from "../../../../src/mod.ts";
import { checkCrashes, scriptedModel, toolCall, virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { abandonWaits, untilPause } from "../../../support/runs/until-pause.ts";
import { sampled } from "../../../support/seed.ts";

const hour = 3_600_000;
const thread = { threadId: "t" };
const order = {
  overdue: { sleep: hour },
  paid: { signal: "paid", schema: z.number() },
  withdrawn: { signal: "withdrawn" },
};

function setup(run: (ctx: NodeContext) => unknown) {
  const ports = virtualPorts();
  const graph = entrypoint({ name: "order", checkpointer: new MemorySaver(), ports }, (_: unknown, ctx) => run(ctx));
  return { graph, ports };
}

test.each(sampled(["sync", "exit"] as const))(
  "the oldest valid signal wins at every crash point (%s)",
  async (durability) => {
    const graph = entrypoint("order", async (_: unknown, ctx) => {
      const first = await raceWaits(ctx, order);
      if (first.name === "paid") expectTypeOf(first.value).toBeNumber();
      return [first, await raceWaits(ctx, order), (await raceWaits(ctx, order)).name];
    });
    const signals = [
      { name: "paid", payload: "invalid" },
      { name: "withdrawn", payload: "sorry" },
      { name: "paid", payload: 5 },
    ];
    expect(await checkCrashes({ graph, input: {}, signals, durability, ports: virtualPorts })).toMatchObject({
      values: [{ name: "withdrawn", value: "sorry" }, { name: "paid", value: 5 }, "overdue"],
    });
  },
);

test("the winner stays the same after a losing date has passed", async () => {
  const { graph, ports } = setup(async (ctx) => {
    const { name } = await raceWaits(ctx, { ...order, overdue: { sleep: dueDate } });
    await ctx.sleep(2 * hour);
    return name;
  });
  const dueDate: Date = new Date(ports.clock.wallMs() + hour);
  await graph.signal("t", "paid", 5);
  expect(await ports.settle(graph.invoke({}, thread))).toBe("paid");
});

test("a late wake-up picks the wait that ended first", async () => {
  const { graph, ports } = setup(async (ctx) => [(await raceWaits(ctx, order)).name, await ctx.waitForSignal("paid")]);
  await untilPause(graph, {}, thread);
  await abandonWaits(graph);
  await ports.advance(2 * hour);
  await graph.signal("t", "paid", 5);
  expect(await ports.settle(graph.invoke(null, thread))).toEqual(["overdue", 5]);
});

test("an answer wins once it is valid", async () => {
  const waits = { ...order, waived: { interrupt: "Waive?", schema: z.boolean() } };
  const { graph } = (await inApp({ graph: entrypoint("order", (_: unknown, ctx) => raceWaits(ctx, waits)) })).graphs;
  await graph.invoke({}, thread);
  await expect(graph.invoke(new Command({ resume: 1 }), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
  expect(await graph.invoke(new Command({ resume: true }), thread)).toEqual({ name: "waived", value: true });
});

test("a tool can race", async () => {
  const ports = virtualPorts();
  const watch = tool({
    name: "watch",
    description: "Waits",
    input: z.object({}),
    execute: (_, ctx) => raceWaits(ctx, order),
  });
  const llm = scriptedModel([toolCall("watch", {}), "done"]);
  const agent = createReactAgent({ name: "clerk", llm, tools: [watch], checkpointer: new MemorySaver(), ports });
  const { messages } = await ports.settle(agent.invoke({ messages: [{ role: "user", content: "go" }] }, thread));
  expect(JSON.stringify(messages.at(-2))).toContain("overdue");
});

test.each([{}, { a: 5 }, { a: Promise.resolve() }, { a: { sleep: Number.NaN } }, { a: { sleep: 1, signal: "x" } }])(
  "rejects %j",
  async (waits) => {
    const { graph } = setup((ctx) => raceWaits(ctx, waits as never).catch(({ code }) => code));
    expect(await graph.invoke({}, thread)).toBe("InvalidArgument");
  },
);
