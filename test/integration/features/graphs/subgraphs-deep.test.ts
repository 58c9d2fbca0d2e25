/** If a node fails after its nested subgraphs have finished, they do not run again. */
import { describe, expect, it } from "vitest";
import { Annotation, Command, MemorySaver, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { listChannel, thread } from "../helpers.ts";

const retryPolicy = { initialInterval: 0 };

type Nestable = Parameters<NodeContext["invoke"]>[0];

interface NestedOptions {
  /** Receives the idempotency key of each execution of the innermost node. */
  readonly keys: string[];
  readonly stateful?: true;
  /** How many times the middle and outer nodes fail after their subgraph returns. */
  readonly fails: readonly [middle: number, outer: number];
  readonly retried: boolean;
}

/** Builds three nested graphs. The innermost records its idempotency keys. */
function buildNestedGraph({ keys, stateful, fails: [middle, outer], retried }: NestedOptions) {
  const failuresLeft = { middle, outer };
  const policies = retried ? { retryPolicy } : {};
  const calls = (graph: Nestable, level: keyof typeof failuresLeft) => async (_state: unknown, ctx: NodeContext) => {
    const end = (await ctx.invoke(graph, {})) as { log: string[] };
    if (failuresLeft[level]-- > 0) throw new Error("again");
    return end;
  };
  const pay = new StateGraph({ log: listChannel() })
    .addNode("pay", (_state, ctx) => ({ log: [`payment ${keys.push(ctx.idempotencyKey)}`] }))
    .addEdge(START, "pay")
    .compile({ name: "pay", ...(stateful ? { checkpointer: true } : {}) });
  const order = new StateGraph({ log: listChannel() })
    .addNode("order", calls(pay, "middle"), policies)
    .addEdge(START, "order")
    .compile({ name: "order" });
  return new StateGraph({ log: listChannel() })
    .addNode("top", calls(order, "outer"), policies)
    .addEdge(START, "top")
    .compile({ checkpointer: new MemorySaver() });
}

describe.each(["sync", "async", "exit"] as const)("durability %s", (durability) => {
  const config = { ...thread, durability };

  it("pays once when a failed run is resumed", async () => {
    const keys: string[] = [];
    const graph = buildNestedGraph({ keys, fails: [0, 1], retried: false });
    await expect(graph.invoke({}, config)).rejects.toThrow("again");
    expect((await graph.invoke(null, config)).log).toEqual(["payment 1"]);
    expect(keys).toHaveLength(1);
  });

  it("pays once when a stateful subgraph is retried", async () => {
    const keys: string[] = [];
    const graph = buildNestedGraph({ keys, stateful: true, fails: [0, 1], retried: true });
    expect((await graph.invoke({}, config)).log).toEqual(["payment 1"]);
    expect(keys).toHaveLength(1);
  });
});

it("pays once when each nesting level is retried", async () => {
  const keys: string[] = [];
  const graph = buildNestedGraph({ keys, stateful: true, fails: [1, 1], retried: true });
  expect((await graph.invoke({}, thread)).log).toEqual(["payment 1"]);
  expect(keys).toHaveLength(1);
});

describe.each([{}, { checkpointer: true as const }])(
  "an interrupt in a subgraph compiled with %o",
  (compileOptions) => {
    const asks = (ctx: NodeContext) => ctx.interrupt<string>("fine?");
    const newBuilder = () => new StateGraph({ answer: Annotation<string>() });
    const byNode = newBuilder()
      .addNode("ask", (_state, ctx) => ({ answer: asks(ctx) }))
      .addEdge(START, "ask")
      .compile({ name: "ask", ...compileOptions });
    const byEdge = newBuilder()
      .addNode("yes", () => ({ answer: "yes" }))
      .addConditionalEdges(START, (_state, ctx) => asks(ctx), ["yes"])
      .compile({ name: "ask", ...compileOptions });

    it.each([
      ["a node", byNode],
      ["an edge from START", byEdge],
    ])("needs only one resume across retries if raised by %s", async (_by, ask) => {
      let attempts = 0;
      const middle = newBuilder().addNode("ask", ask).addEdge(START, "ask").compile({ name: "middle" });
      const graph = newBuilder()
        .addNode(
          "top",
          async (_state, ctx) => {
            const end = await ctx.invoke(middle, {});
            if (++attempts < 3) throw new Error("again");
            return end as object;
          },
          { retryPolicy },
        )
        .addEdge(START, "top")
        .compile({ checkpointer: new MemorySaver() });
      await graph.invoke({}, thread);
      expect(await graph.invoke(new Command({ resume: "yes" }), thread)).toEqual({ answer: "yes" });
      expect(attempts).toBe(3);
    });
  },
);
