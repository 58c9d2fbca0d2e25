/** Tasks that are running, or waiting for their own retry, when another branch fails their node. */
import { describe, expect, test } from "vitest";
import { z } from "zod";
import {
  Annotation,
  createReactAgent,
  entrypoint,
  MemorySaver,
  type NodeRunContext,
  START,
  StateGraph,
  tool,
} from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { generator } from "../../../support/seed.ts";
import { scripted, toolCallPart } from "../../sdk/agent/model-helpers.ts";
import { runProgram, setups } from "./program.ts";

const retryAfter = (initialInterval: number) => ({ initialInterval, jitter: false, logWarning: false, maxAttempts: 9 });

/** Returns a function that fails the first time that it is called with each name. */
function failingOnce(): (name: string) => void {
  const failed = new Set<string>();
  return (name) => {
    if (!failed.has(name) && failed.add(name)) throw new Error("Offline");
  };
}

describe.each(setups)("in $title with a retry policy", (setup) => {
  test("no task of a generated program starts again after it has finished", async () => {
    for (let seed = 1; seed <= 25; seed++) {
      const random = generator(seed);
      const delays = Array.from({ length: 4 }, () => 100 + Math.floor(random() * 5_000));
      const [isNested, isSubgraph] = [random() < 0.5, random() < 0.5];
      const call = failingOnce();
      const report = await runProgram(
        async (ctx, { io, effect }) => {
          const body = (_input: unknown, inner: NodeRunContext) => {
            const charge = (ms: number, index: number) => {
              const id = `charge ${index}`;
              return inner.task({ name: "charge", id, retryPolicy: retryAfter(ms) }, () => call(id) ?? effect(id));
            };
            const chargeAll = () => Promise.all(delays.map(charge));
            const reserve = () => io(10).then(() => call("reserve"));
            return Promise.all([isNested ? inner.task("all", chargeAll) : chargeAll(), inner.task("reserve", reserve)]);
          };
          await (isSubgraph ? ctx.invoke(entrypoint("order", body), {}) : body({}, ctx));
          return await ctx.task("ship", () => io(10_000).then(() => "shipped"));
        },
        { ...setup, maxAttempts: 2 },
      );
      const effects = delays.map((_ms, index) => `charge ${index}`);
      expect({ ...report, effects: report.effects.toSorted() }, `seed ${seed}`).toMatchObject({
        output: "shipped",
        effects,
      });
    }
  });

  const subgraphs = {
    node: (charge: () => string) =>
      new StateGraph({ text: Annotation<string> })
        .addNode("charge", () => ({ text: charge() }), { retryPolicy: retryAfter(5_000) })
        .addEdge(START, "charge")
        .compile(),
    tool: (execute: () => string) =>
      createReactAgent({
        name: "cashier",
        llm: scripted([[toolCallPart("1", "charge", {})], "done"]),
        tools: [
          tool({
            name: "charge",
            description: "Charges",
            input: z.object({}),
            retryPolicy: retryAfter(5_000),
            execute,
          }),
        ],
      }),
  };

  test.each(["node", "tool"] as const)("nor does the %s of a failed subgraph", async (kind) => {
    const call = failingOnce();
    let charges = 0;
    const charge = subgraphs[kind](() => call("charge") ?? `charge ${++charges}`);
    const order = entrypoint("order", (_input: unknown, ctx) =>
      Promise.all([
        ctx.invoke(charge, kind === "tool" ? { messages: [{ role: "user", content: "Pay" }] } : {}),
        ctx.task("reserve", () => sleep(ctx.ports.timers, 10).then(() => call("reserve"))),
      ]),
    );
    const report = await runProgram(
      async (ctx, { io }) => {
        await ctx.invoke(order, {});
        return await ctx.task("ship", () => io(10_000).then(() => charges));
      },
      { ...setup, maxAttempts: 2 },
    );
    expect(report).toMatchObject({ output: 1 });
  });
});

describe.each([
  ["its node", false],
  ["a subgraph", true],
])("when a branch of %s fails the run", (_title, isSubgraph) => {
  function createOrder(chargeMs: number) {
    const ports = virtualPorts();
    const effects: string[] = [];
    const call = failingOnce();
    const body = (_input: unknown, ctx: NodeRunContext) =>
      Promise.all([
        ctx
          .task("charge", () => sleep(ports.timers, chargeMs).then(() => effects.push("charge")))
          .then(() => ctx.task("ship", () => effects.push("ship"))),
        ctx.task("mail", () => call("mail")),
      ]);
    const inner = entrypoint("inner", body);
    const options = { name: "order", checkpointer: new MemorySaver(), ports };
    const graph = entrypoint(options, (input: unknown, ctx) => (isSubgraph ? ctx.invoke(inner, {}) : body(input, ctx)));
    return { ports, effects, invoke: (input: object | null) => ports.settle(graph.invoke(input, { threadId: "t" })) };
  }

  test("a running task keeps its result, and no further one starts", async () => {
    const { effects, invoke } = createOrder(200);
    await expect(invoke({})).rejects.toThrow("Offline");
    expect(effects).toEqual(["charge"]);
    await invoke(null);
    expect(effects).toEqual(["charge", "ship"]);
  });

  test("a slow task delays the failure by a second", async () => {
    const { ports, invoke } = createOrder(60_000);
    const startMs = ports.clock.monotonicMs();
    await expect(invoke({})).rejects.toThrow("Offline");
    expect(ports.clock.monotonicMs() - startMs).toBe(1_000);
  });
});
