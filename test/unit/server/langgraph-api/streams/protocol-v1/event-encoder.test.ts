import { expect, test } from "vitest";
import { V1EventEncoder } from "../../../../../../src/server/langgraph-api/streams/protocol-v1/event-encoder.ts";

test("a hand-off retracts unfinished model calls at once, and a finished one only if its task runs again", () => {
  const call = { zone: "", graphs: new Map([["g", { plan: { hosted: true } }]]) };
  const run = { runId: "r", threadId: "t", graph: { name: "g" } };
  const encoder = new V1EventEncoder(call as never, run as never, ["events"], undefined);
  const retractedBy = (kind: string, attempt: number, data: object) =>
    encoder
      .encode({ id: "", ns: "", seq: 0, kind, attempt, data } as never)
      .map((event) => event.data as { name?: string; run_id: string })
      .flatMap(({ name, run_id }) => (name === "retract" ? run_id : []));
  const send = (event: string, task: string, attempt: number) => {
    const data = { event, run_id: `${task}-${attempt}`, metadata: { langgraph_checkpoint_ns: task }, data: {} };
    return retractedBy("custom", attempt, { langgraph: [[], "events", data] });
  };
  for (const task of ["streaming", "repeated", "stored"]) send("on_chat_model_stream", task, 1);
  for (const task of ["repeated", "stored"]) send("on_chat_model_end", task, 1);
  expect(retractedBy("retract", 2, {})).toEqual(["streaming-1"]);
  expect(send("on_chain_start", "streaming", 2)).toEqual([]);
  expect(send("on_chain_start", "repeated", 2)).toEqual(["repeated-1"]);
  expect(send("on_chat_model_stream", "repeated", 2)).toEqual([]);
  expect(send("on_chain_start", "repeated", 2)).toEqual([]);
});

test("a client whose tokens are lost is told which of its model calls to drop", () => {
  const call = { zone: "", graphs: new Map([["g", { plan: { hosted: true } }]]) };
  const run = { runId: "r", threadId: "t", graph: { name: "g" } };
  const encoder = new V1EventEncoder(call as never, run as never, ["events"], "0");
  const retractedBy = (kind: string, data: object) =>
    encoder
      .encode({ id: "", ns: "", seq: 0, kind, attempt: 2, data } as never)
      .map((event) => event.data as { name?: string })
      .filter(({ name }) => name === "retract");
  const metadata = { langgraph_checkpoint_ns: "answer:1" };
  const start = (tag: string) => {
    const data = { event: "on_chain_start", run_id: "chain", tags: [tag], metadata, data: {} };
    return retractedBy("custom", { langgraph: [[], "events", data] });
  };
  expect(start("graph:step:1")).toEqual([]);
  encoder.forgetDrafts(1);
  const retry = { langgraph: [[], "retract", { messageId: "m", callId: "failed" }] };
  expect(retractedBy("custom", retry)).toMatchObject([{ run_id: "failed" }]);
  expect(retractedBy("retract", {})).toMatchObject([{ run_id: "", data: { calls: "unfinished" } }]);
  expect(start("graph:step:1")).toMatchObject([{ run_id: "", data: { calls: "task" }, metadata }]);
  expect(start("seq:step:1")).toEqual([]);
});
