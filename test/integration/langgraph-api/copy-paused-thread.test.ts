import { Annotation, interrupt, START, StateGraph } from "@langchain/langgraph";
import { expect, it, onTestFinished, vi } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import {
  type ChildHandle,
  entrypoint,
  Annotation as NativeAnnotation,
  StateGraph as NativeGraph,
} from "../../../src/mod.ts";
import { startCluster } from "./test-cluster.ts";

it.each(["native", "hosted"])("a copy of a paused %s thread does not repeat a finished node", async (name) => {
  const charge = vi.fn(() => ({ paid: true }));
  const native = new NativeGraph({ paid: NativeAnnotation<boolean>(), answer: NativeAnnotation<string>() })
    .addNode("charge", () => charge())
    .addNode("ask", (_, ctx) => ({ answer: ctx.interrupt<string>("Ship?") }))
    .addEdge(START, "charge")
    .addEdge(START, "ask");
  const hosted = new StateGraph(Annotation.Root({ paid: Annotation<boolean>, answer: Annotation<string> }))
    .addNode("charge", () => charge())
    .addNode("ask", () => ({ answer: interrupt("Ship?") }))
    .addEdge(START, "charge")
    .addEdge(START, "ask");
  const cluster = await startCluster([name === "native" ? native.compile({ name }) : fromLangGraph(hosted, { name })]);
  onTestFinished(() => cluster.close());
  const { threads, runs } = cluster.replica().client();
  const { thread_id: source } = await threads.create();
  await runs.wait(source, name, { input: { paid: false } });
  const { thread_id: copy } = await threads.copy(source);
  expect((await threads.getState(copy)).tasks.flatMap(({ interrupts }) => interrupts)).toMatchObject([
    { value: "Ship?" },
  ]);
  for (const id of [copy, source])
    expect(await runs.wait(id, name, { command: { resume: id } })).toEqual({ paid: true, answer: id });
  expect(charge).toHaveBeenCalledOnce();
});

it("a copy of a thread that failed after an answer runs the step again", async () => {
  const draft = vi.fn(() => "Ship?");
  const graph = new NativeGraph({ answer: NativeAnnotation<string>() })
    .addNode("ask", async (_, ctx) => {
      const answer = ctx.interrupt<string>(await ctx.task("draft", draft));
      if (answer === "bad") throw new Error("planned");
      return { answer };
    })
    .addEdge(START, "ask");
  const cluster = await startCluster([graph.compile({ name: "asking" })]);
  onTestFinished(() => cluster.close());
  const { threads, runs } = cluster.replica().client();
  const { thread_id: source } = await threads.create();
  await runs.wait(source, "asking", { input: {} });
  await expect(runs.wait(source, "asking", { command: { resume: "bad" } })).rejects.toThrow();

  const { thread_id: copy } = await threads.copy(source);

  await expect(runs.wait(copy, "asking", { input: null })).rejects.toThrow("updateState");
  expect(draft).toHaveBeenCalledOnce();
  await threads.updateState(copy, { values: null });
  await runs.wait(copy, "asking", { input: null });
  expect(await runs.wait(copy, "asking", { command: { resume: "yes" } })).toEqual({ answer: "yes" });
  expect(await threads.search()).toHaveLength(2);
});

it("a copy starts its own child in place of a finished node's", async () => {
  const child = entrypoint("child", () => "done");
  const graph = new NativeGraph({ handle: NativeAnnotation<ChildHandle>(), result: NativeAnnotation<unknown>() })
    .addNode("start", async (_, ctx) => ({ handle: await ctx.startChild(child, 0) }))
    .addNode("ask", (_, ctx) => ({ result: ctx.interrupt("Collect?") }))
    .addNode("collect", async ({ handle }, ctx) => ({ result: await ctx.waitForChild(handle) }))
    .addEdge(START, "start")
    .addEdge(START, "ask")
    .addEdge(["start", "ask"], "collect");
  const cluster = await startCluster([graph.compile({ name: "starting" }), child]);
  onTestFinished(() => cluster.close());
  const { threads, runs } = cluster.replica().client();
  const { thread_id: source } = await threads.create();
  await runs.wait(source, "starting", { input: {} });

  const { thread_id: copy } = await threads.copy(source);

  await expect(runs.wait(copy, "starting", { input: null })).rejects.toThrow("updateState");
  await threads.updateState(copy, { values: null });
  await runs.wait(copy, "starting", { input: null });
  expect(await runs.wait(copy, "starting", { command: { resume: "yes" } })).toMatchObject({ result: "done" });
});
