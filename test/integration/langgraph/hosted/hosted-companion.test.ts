// Code that serves a run's own thread must not act on the companion thread, which shares its saver and checkpoint IDs.
import { interrupt, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { loadAuditRecord } from "../../../../src/run/residency/audit/audit-record-store.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { State } from "../sample-graphs.ts";
import { serveHosted } from "../serve-hosted.ts";

const thread = { threadId: "t" };
const parallelInterrupts = new StateGraph(State)
  .addNode("left", () => ({ log: [interrupt("left")] }))
  .addNode("right", () => ({ log: [interrupt("right")] }))
  .addEdge(START, "left")
  .addEdge(START, "right");

it("resumes parallel interrupts from the worker's checkpoint cache", async () => {
  const { runs, run } = await serveHosted(parallelInterrupts);
  // The input changes every channel, so the cache can build the checkpoint from its commit alone.
  const { interrupts } = await run({ log: ["in"] });
  const answer = Object.fromEntries(interrupts.map(({ id, value }) => [id, value]));
  const result = await runs.wait((await runs.resume({ ...thread, answer })).runId);
  expect(result.run.error).toBeUndefined();
  expect(result.output).toEqual({ log: ["in", "left", "right"] });
});

it("records only the run's own end in its residency record", async () => {
  const region = "eu-west-1";
  const checkpointer = new MemorySaver({ region });
  await fromLangGraph(parallelInterrupts, { checkpointer, region }).invoke(
    {},
    { ...thread, runId: "r", residency: "eu" },
  );
  const { entries } = (await loadAuditRecord(checkpointer, "r"))!;
  expect(entries.filter(({ event }) => event === "ended").map(({ reason }) => reason)).toEqual(["interrupted"]);
});

it("rejects a signal to the companion thread", async () => {
  const { run, saver } = await serveHosted(parallelInterrupts);
  await run({ log: [] });
  const signal = { threadId: "lg/t", name: "go", payload: null, options: {} };
  await expect(sendSignal(saver, signal, systemPorts)).rejects.toMatchObject({ code: "InvalidArgument" });
});
