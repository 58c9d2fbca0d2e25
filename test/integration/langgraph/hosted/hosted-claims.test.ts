// A hosted run's claim on its companion thread, and what is stored under it before a node starts.
import { START, StateGraph } from "@langchain/langgraph";
import { expect, it, vi } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { sleep, systemPorts } from "../../../../src/ports.ts";
import { handOff } from "../../../../src/run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { activeRun } from "../../../../src/run/store/run-store-interface.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import {
  releaseAbandonedClaim,
  releaseIdleClaims,
} from "../../../../src/storage/checkpoint/langgraph/abandoned-thread-claims.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { executeAttempt } from "../execute-attempt.ts";
import { orderGraph, State } from "../sample-graphs.ts";

const thread = { threadId: "t" };
const ordered = { log: ["charge", "ship"] };
const releaseAll = (store: Saver) => releaseIdleClaims(store, Number.MAX_SAFE_INTEGER);

it("claims once, and keeps the claim however long a node takes", async () => {
  const store = new MemorySaver();
  const claim = vi.spyOn(store, "claim");
  const released: number[] = [];
  const graph = fromLangGraph(
    orderGraph(async () => released.push(await releaseAll(store))),
    { checkpointer: store },
  );
  expect(await graph.invoke({ log: [] }, thread)).toEqual(ordered);
  expect(released).toEqual([0, 0]);
  expect(await store.listRuns({ threadId: "lg/t", limit: 10 })).toMatchObject([{ state: { status: "succeeded" } }]);
  expect(claim).not.toHaveBeenCalled();
});

it("claims again if an older coordinator releases the claim, even before it is taken", async () => {
  const store = new MemorySaver();
  const releaseIgnoringHolder = async () => {
    const record = (await activeRun(store, "lg/t"))!;
    await releaseAbandonedClaim(store, { ...record, spec: { ...record.spec, input: encodeValue(null) } });
  };
  let claims = 0;
  const checkpointer = overrideMethods<Saver, Saver>(store, {
    async admit({ claimer: _unsupported, ...admission }) {
      const admitted = await store.admit(admission);
      if (admission.spec.threadId === "lg/t" && ++claims === 2) await releaseIgnoringHolder();
      return admitted;
    },
  });
  expect(await fromLangGraph(orderGraph(releaseIgnoringHolder), { checkpointer }).invoke({ log: [] }, thread)).toEqual(
    ordered,
  );
  expect(claims).toBe(4);
});

it.each(["the sweeper", "the next attempt"])(
  "loses the claim with the run to %s, and cannot take it back",
  async (taker) => {
    const store = new MemorySaver();
    const wakers: (() => void)[] = [];
    const graph = fromLangGraph(
      orderGraph((node) => node === "ship" && new Promise<void>((wake) => wakers.push(wake))),
      { checkpointer: store },
    );
    const { plan } = graph;
    const spec = buildRunSpec({ ...thread, graph: plan, kind: "input", input: encodeValue({ log: [] }) }, systemPorts);
    const { record } = await store.admit({ spec, coordinator: null, whenBusy: "reject" });
    const first = executeAttempt(store, record, { plan });
    await vi.waitUntil(() => wakers.length === 1, 60_000);
    const requeued = await store.updateRun(
      spec.runId,
      handOff((await store.getRun(spec.runId))!, "coordinator", "silent", 0),
    );
    if (taker === "the sweeper") expect(await releaseAll(store)).toBe(1);
    const second = executeAttempt(store, requeued, { plan });
    await vi.waitUntil(() => wakers.length === 2, 60_000);
    const head = await store.head("lg/t");
    wakers[0]!();
    await first;
    expect(await store.head("lg/t")).toEqual(head);
    wakers[1]!();
    expect((await second).state).toMatchObject({ status: "succeeded", attempt: 2 });
    expect((await graph.getState(thread)).values).toEqual(ordered);
  },
);

it("stores each superstep before the next one starts", async () => {
  const store = new MemorySaver();
  const checkpointer = overrideMethods<Saver, Saver>(store, {
    commit: (batch) => sleep(systemPorts.timers, 0).then(() => store.commit(batch)),
  });
  const stored: unknown[] = [];
  const graph = fromLangGraph(
    orderGraph(async () => stored.push((await store.get("t", ""))?.checkpoint.step)),
    { checkpointer },
  );
  await graph.invoke({ log: [] }, thread);
  expect(stored).toEqual([1, 2]);
});

it("does not repeat a subgraph's finished task after its sibling has failed", async () => {
  const pay = vi.fn(() => ({ log: ["paid"] }));
  const mail = vi
    .fn(async () => ({ log: ["mailed"] }))
    .mockImplementationOnce(async () => {
      await sleep(systemPorts.timers, 0);
      throw new Error("The mail server is down.");
    });
  const inner = new StateGraph(State)
    .addNode("pay", () => pay())
    .addNode("mail", () => mail())
    .addEdge(START, "pay")
    .addEdge(START, "mail");
  const graph = fromLangGraph(new StateGraph(State).addNode("inner", inner.compile()).addEdge(START, "inner"), {
    checkpointer: new MemorySaver(),
  });
  await expect(graph.invoke({ log: [] }, thread)).rejects.toMatchObject({ code: "NodeFailed" });
  expect(await graph.invoke(null, thread)).toEqual({ log: ["mailed", "paid"] });
  expect(pay).toHaveBeenCalledOnce();
});
