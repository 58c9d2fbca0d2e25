/** After `updateState`, a resume value goes only to the interrupted task, and only if that task is scheduled again. */
import { describe, expect, it } from "vitest";
import { z } from "zod";
import { Annotation, Command, MemorySaver, type NodeContext, Send, START, StateGraph } from "../../../../src/mod.ts";
import { invalidField, mentioning } from "../../../support/error-matchers.ts";
import { listChannel, thread } from "../helpers.ts";

const resume = (answer: unknown) => new Command({ resume: answer });
const channels = { items: Annotation<string[]>, log: listChannel() };
const noPendingInterrupt = { code: "FailedPrecondition", message: mentioning("null", "Command") };

function interruptingGraph(ask: (ctx: NodeContext) => unknown = (ctx) => ctx.interrupt("q")) {
  return new StateGraph(channels)
    .addNode("write", () => ({ items: ["draft"] }))
    .addNode("ask", async ({ items }, ctx) => ({ log: [`${items}: ${await ask(ctx)}`] }))
    .addNode("send", (_state, ctx) => ({ log: [`send: ${ctx.interrupt("send?")}`] }))
    .addEdge(START, "write")
    .addEdge("write", "ask")
    .addEdge("ask", "send")
    .compile({ checkpointer: new MemorySaver() });
}

function fanOut() {
  return new StateGraph(channels)
    .addNode("write", () => ({ items: ["tea", "cake"] }))
    .addNode<string>("ask", (item, ctx) => ({ log: [`${item}: ${ctx.interrupt(item)}`] }))
    .addEdge(START, "write")
    .addConditionalEdges("write", ({ items }) => items.map((item) => new Send("ask", item)), ["ask"])
    .compile({ checkpointer: new MemorySaver() });
}

describe("resuming after updateState", () => {
  it.each(["sync", "async", "exit"] as const)(
    "gives the node the resume value and the updated state: %s",
    async (durability) => {
      const graph = interruptingGraph();
      await graph.invoke({}, { ...thread, durability });
      await graph.updateState(thread, { items: ["edited"] });
      const after = await graph.invoke(resume("yes"), { ...thread, durability });
      expect(after).toMatchObject({ log: ["edited: yes"], __interrupt__: [{ value: "send?" }] });
    },
  );

  it("accepts an interrupt ID from before several updates once, and keeps earlier resume values", async () => {
    const graph = interruptingGraph((ctx) => ["a", "b", "c"].map((question) => ctx.interrupt(question)));
    await graph.invoke({}, thread);
    const { id } = (await graph.invoke(resume(1), thread)).__interrupt__![0]!;
    await graph.updateState(thread, { items: ["edited"] });
    const edit = await graph.updateState(thread, { items: ["twice"] }, "write");
    expect((await graph.invoke(resume({ [id]: 2 }), edit)).__interrupt__).toMatchObject([{ value: "c" }]);
    await expect(graph.invoke(resume({ [id]: 9 }), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
    expect((await graph.invoke(resume(3), thread)).log).toEqual(["twice: 1,2,3"]);
  });

  it("keeps the first resume value if the node then fails", async () => {
    let fails = true;
    const graph = interruptingGraph((ctx) => {
      const answer = ctx.interrupt("q");
      if (fails) throw new Error("down");
      return answer;
    });
    await graph.invoke({}, thread);
    await graph.updateState(thread, { items: ["edited"] });
    await expect(graph.invoke(resume("first"), thread)).rejects.toThrow("down");
    fails = false;
    await expect(graph.invoke(resume("second"), thread)).rejects.toMatchObject(noPendingInterrupt);
    expect((await graph.invoke(null, thread)).log).toEqual(["edited: first"]);
  });

  it("leaves the interrupt pending after an invalid resume value", async () => {
    const graph = interruptingGraph((ctx) => ctx.interrupt("q", { schema: z.number() }));
    await graph.invoke({}, thread);
    await graph.updateState(thread, { items: ["edited"] });
    await expect(graph.invoke(resume("many"), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
    expect((await graph.invoke(resume(2), thread)).log).toEqual(["edited: 2"]);
  });

  it("resumes unchanged Send tasks by interrupt ID", async () => {
    const graph = fanOut();
    const [tea, cake] = (await graph.invoke({}, thread)).__interrupt__!;
    await graph.updateState(thread, { log: ["edited"] });
    await expect(graph.invoke(resume("one"), thread)).rejects.toMatchObject(invalidField("resume", "ask#0", "ask#1"));
    await graph.invoke(resume({ [cake!.id]: "two" }), thread);
    expect((await graph.invoke(resume({ [tea!.id]: "one" }), thread)).log).toEqual(["edited", "tea: one", "cake: two"]);
  });

  it("does not resume a Send task whose input changed", async () => {
    const graph = fanOut();
    const [tea] = (await graph.invoke({}, thread)).__interrupt__!;
    await graph.updateState(thread, { items: ["gin", "cake"] });
    await expect(graph.invoke(resume({ [tea!.id]: "one" }), thread)).rejects.toMatchObject({ code: "InvalidArgument" });
    await expect(graph.invoke(resume("one"), thread)).rejects.toMatchObject(noPendingInterrupt);
  });

  it("is rejected after an update as the interrupted node, even if that node is scheduled again", async () => {
    const graph = interruptingGraph();
    await graph.invoke({}, thread);
    await graph.updateState(thread, { log: ["edited"] }, "ask");
    await expect(graph.invoke(resume("yes"), thread)).rejects.toMatchObject(noPendingInterrupt);
    await graph.updateState(thread, { items: ["again"] }, "write");
    await expect(graph.invoke(resume("yes"), thread)).rejects.toMatchObject(noPendingInterrupt);
  });

  const inner = new StateGraph(channels)
    .addNode("ask", (_state, ctx) => ({ log: [ctx.interrupt<string>("q")] }))
    .addEdge(START, "ask")
    .compile();

  it.each<[string, (ctx: NodeContext) => unknown]>([
    ["a subgraph", async (ctx) => ((await ctx.invoke(inner, {})) as { log: string[] }).log],
    ["a durable task", async (ctx) => ctx.interrupt(await ctx.task("draft", () => "q"))],
  ])("is rejected with a suggested fix if %s would restart", async (_what, ask) => {
    const graph = interruptingGraph(ask);
    await graph.invoke({}, thread);
    await graph.updateState(thread, { items: ["edited"] });
    await expect(graph.invoke(resume("yes"), thread)).rejects.toMatchObject(noPendingInterrupt);
    await graph.invoke(null, thread);
    expect((await graph.invoke(resume("yes"), thread)).log).toEqual(["edited: yes"]);
  });
});
