import { Annotation, interrupt, START, StateGraph } from "@langchain/langgraph";
import { expect, it, onTestFinished, vi } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { Annotation as NativeAnnotation, StateGraph as NativeGraph } from "../../../src/mod.ts";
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
