/** A drained run resumes from the superstep boundary at which it stopped. */
import { describe, expect, it } from "vitest";
import { Annotation, MemorySaver, RunControl, START, StateGraph } from "../../../../src/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { settle } from "../../../unit/engine/policy/async-helpers.ts";
import { listChannel, thread } from "../helpers.ts";

describe("draining with a checkpointer", () => {
  /** Runs a two-node subgraph in parallel with a plain node, and requests a drain inside the given node. */
  function buildGraph(drainIn: string) {
    const ran: string[] = [];
    const control = new RunControl();
    const step = (name: string) => async () => {
      ran.push(name);
      if (name === drainIn) control.requestDrain();
      await settle();
      return { log: [name] };
    };
    const inner = new StateGraph({ log: Annotation<string[]>({ reducer: (_a, b) => b }) })
      .addSequence({ inner1: step("inner1"), inner2: step("inner2") })
      .addEdge(START, "inner1")
      .compile();
    const graph = new StateGraph({ log: listChannel() })
      .addNode({ inner, beside: step("beside"), after: step("after") })
      .addEdge(START, "inner")
      .addEdge(START, "beside")
      .addEdge(["inner", "beside"], "after")
      .compile({ checkpointer: new MemorySaver() });
    return { graph, control, ran };
  }

  it.each(["inner1", "beside", "inner2"])("runs each node once when drained during %s and resumed", async (drainIn) => {
    const { graph, control, ran } = buildGraph(drainIn);
    await expect(graph.invoke({}, { ...thread, control })).rejects.toMatchObject({ code: "Unavailable" });
    expect(ran).not.toContain("after");
    expect((await graph.getState(thread))?.next.length).toBeGreaterThan(0);
    expect((await graph.invoke(null, thread)).log).toEqual(["beside", "inner2", "after"]);
    expect(ran.toSorted()).toEqual(["after", "beside", "inner1", "inner2"]);
  });

  it("ends a stream with Unavailable", async () => {
    const { graph, control } = buildGraph("beside");
    const read = async () => {
      for await (const _part of graph.stream({}, { ...thread, control }));
    };
    await expect(read()).rejects.toMatchObject({ code: "Unavailable" });
  });

  it("returns an interrupt even if a drain was requested", async () => {
    const control = new RunControl();
    const graph = new StateGraph({ log: listChannel() })
      .addNode("ask", (_state, ctx) => {
        control.requestDrain();
        return { log: [ctx.interrupt<string>("?")] };
      })
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    expect((await graph.invoke({}, { ...thread, control })).__interrupt__).toHaveLength(1);
    expect(control.drained).toBe(false);
  });

  it("rejects a control option that is not a RunControl", async () => {
    const { graph } = buildGraph("never");
    await expect(graph.invoke({}, { ...thread, control: {} as RunControl })).rejects.toThrow(invalidField("control"));
  });
});
