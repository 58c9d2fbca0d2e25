/** A run and its resumes share one record, but clients see one run per request. The store has a zone, and the caller a tenant. */
import * as langgraph from "@langchain/langgraph";
import { afterAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { Annotation, interrupt, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { expectWarnings } from "../../support/warnings.ts";
import { collect, isRunEnd, startCluster, subscribe, type Wire } from "./test-cluster.ts";

expectWarnings("Run failed");

const log = { reducer: (a: string[], b: string[]) => [...a, ...b], default: (): string[] => [] };
const gates = new Map<string, PromiseWithResolvers<void>>();
const failures = new Set<string>();

/** A step holds while the last entry of the log names a gate, and fails once if it is among `failures`. */
async function work({ log }: { log: string[] }): Promise<object> {
  await gates.get(log.at(-1)!)?.promise;
  if (failures.delete(log.at(-1)!)) throw new Error("out of tea");
  return {};
}

function twoQuestions(builder: Wire, ask: (question: string) => unknown): Wire {
  return builder
    .addNode("prepare", work)
    .addNode("first", () => ({ log: [ask("First?")] }))
    .addNode("work", work)
    .addNode("second", async () => {
      const log = [String(ask("Second?"))];
      await work({ log });
      return { log };
    })
    .addEdge(START, "prepare")
    .addEdge("prepare", "first")
    .addEdge("first", "work")
    .addEdge("work", "second");
}

const hostedState = langgraph.Annotation.Root({ log: langgraph.Annotation<string[]>(log) });
const napper = new StateGraph({ log: Annotation<string[]>(log) })
  .addNode("ask", () => ({ log: [String(interrupt("First?"))] }))
  .addNode("nap", async ({ log }, ctx) => {
    await ctx.sleep(log.at(-1) === "long" ? 3_600_000 : 20);
    return { log: ["rested"] };
  })
  .addEdge(START, "ask")
  .addEdge("ask", "nap")
  .compile({ name: "napper" });
const cluster = await startCluster(
  [
    fromLangGraph(twoQuestions(new langgraph.StateGraph(hostedState), langgraph.interrupt), { name: "hosted" }),
    twoQuestions(new StateGraph({ log: Annotation<string[]>(log) }), interrupt).compile({ name: "native" }),
    napper,
  ],
  "eu",
);
afterAll(() => cluster.close());

const access = () => ({ subject: "app", tenant: "acme", actions: ["run", "read"] as const });
const { runs, threads } = cluster.replica({ access }).client();
const otherReplica = cluster.replica({ access });
const eventually = { timeout: 20_000 };
const newThread = async () => (await threads.create()).thread_id;
const statuses = async (id: string) => (await runs.list(id)).map(({ status }) => status);
const answer = (resume: string) => ({ command: { resume }, metadata: { word: resume } });

function closeGate(): { word: string; open: () => void } {
  const [word, gate] = [crypto.randomUUID(), Promise.withResolvers<void>()];
  gates.set(word, gate);
  return { word, open: gate.resolve };
}

async function finish(id: string, graph: string, request: object): Promise<string> {
  const { run_id } = await runs.create(id, graph, request);
  await runs.join(id, run_id).catch(() => undefined);
  return run_id;
}

async function pause(graph: string): Promise<[threadId: string, runId: string]> {
  const id = await newThread();
  return [id, await finish(id, graph, { input: { log: ["a"] }, metadata: { word: "a", topic: "tea" } })];
}

async function streamedLogs(id: string, runId: string): Promise<string[]> {
  const events = await collect(otherReplica.client().runs.joinStream(id, runId, { streamMode: "values" }));
  return events.filter(({ event, data }) => event === "values" && data.log).map(({ data }) => data.log.join(""));
}

describe.each(["hosted", "native"])("a %s graph", (graph) => {
  it("shows each request with its own ID, metadata, result, events and checkpoints", async () => {
    const [id, first] = await pause(graph);
    const ids = [first, await finish(id, graph, answer("b")), await finish(id, graph, answer("c"))];
    const expected = ["a", "b", "c"].map((word, index) => ({
      run_id: ids[index],
      status: "success",
      metadata: { word, topic: "tea" },
    }));
    expect(await runs.list(id)).toMatchObject(expected.toReversed());
    expect(await Promise.all(ids.map((runId) => runs.get(id, runId)))).toMatchObject(expected);
    const results: Wire[] = await Promise.all(ids.map((runId) => runs.join(id, runId)));
    expect(results.map(({ log }) => log.join(""))).toEqual(["a", "ab", "abc"]);
    const streams = await Promise.all(ids.map((runId) => streamedLogs(id, runId)));
    expect(streams.map((logs) => logs.at(-1))).toEqual(["a", "ab", "abc"]);
    expect(streams[2]).not.toContain("a");
    const history: Wire[] = await threads.getHistory(id);
    const writers = history.map(({ metadata, values }) => [metadata.run_id, values.log.length] as const);
    for (const [writer, length] of writers) expect(writer).toBe(ids[Math.max(0, length - 1)]);
    expect(await cluster.saver.listRuns({ threadId: `eu::acme/${id}`, limit: 10 })).toHaveLength(1);
  });

  it("names the resume that wrote a checkpoint, although its replica's clock is ahead", async () => {
    const clock = { ...systemPorts.clock, wallMs: () => systemPorts.clock.wallMs() + 900 };
    const ahead = cluster.replica({ access }, { ports: { ...systemPorts, clock } }).client();
    const [id, first] = await pause(graph);
    const { run_id } = await ahead.runs.create(id, graph, answer("b"));
    await runs.join(id, run_id);
    const history: Wire[] = await threads.getHistory(id);
    const writers = history.map(({ metadata, values }) => `${values.log.includes("b")} ${metadata.run_id}`);
    expect([...new Set(writers)]).toEqual([`true ${run_id}`, `false ${first}`]);
  });

  it.each(["resume", "earlier request"])(
    "keeps an earlier request finished, and cancels by the ID of the %s",
    async (by) => {
      const [id, first] = await pause(graph);
      const { word } = closeGate();
      const { run_id } = await runs.create(id, graph, answer(word));
      await expect.poll(async () => (await threads.getState<Wire>(id)).values.log, eventually).toContain(word);
      expect(await runs.join(id, first)).toEqual({ log: ["a"] });
      expect((await streamedLogs(id, first)).at(-1)).toBe("a");
      expect(await statuses(id)).toEqual(["running", "success"]);
      expect(await runs.list(id, { status: "running" })).toMatchObject([{ run_id }]);
      if (by === "resume") await runs.cancel(id, run_id, true);
      else await runs.cancel(id, first).then(() => runs.join(id, run_id));
      expect(await statuses(id)).toEqual(["interrupted", "success"]);
    },
  );

  it("ends a queued resume that is cancelled, and takes another answer to its question", async () => {
    const [id] = await pause(graph);
    const claims = Promise.withResolvers<void>();
    onTestFinished(() => claims.resolve());
    const { claim } = MemorySaver.prototype;
    using _claim = vi.spyOn(MemorySaver.prototype, "claim").mockImplementation(async (request) => {
      await claims.promise;
      return await claim.call(cluster.saver, request);
    });
    const { run_id } = await runs.create(id, graph, answer("x"));
    expect(await statuses(id)).toEqual(["pending", "success"]);
    // The cancellation waits for the worker, which is held before its claim.
    const cancelled = runs.cancel(id, run_id, true);
    const isCancelStored = async () => {
      const [run] = await cluster.saver.listRuns({ threadId: `eu::acme/${id}`, limit: 1 });
      return run?.state.cancelRequested || run?.state.status === "cancelled";
    };
    await expect.poll(isCancelStored, eventually).toBe(true);
    claims.resolve();
    await cancelled;
    expect(await statuses(id)).toEqual(["interrupted", "success"]);
    expect(await runs.wait(id, graph, answer("b"))).toMatchObject({ log: ["a", "b"] });
    expect(await statuses(id)).toEqual(["success", "interrupted", "success"]);
  });

  it("keeps the error of a request that a later one has continued", async () => {
    const [id] = await pause(graph);
    const word = crypto.randomUUID();
    failures.add(word);
    const failed = await finish(id, graph, answer(word));
    expect(await runs.wait(id, graph, { input: null })).toMatchObject({ __interrupt__: [{ value: "Second?" }] });
    expect(await statuses(id)).toEqual(["success", "error", "success"]);
    expect(JSON.stringify(await runs.join(id, failed))).toContain("out of tea");
  });

  it("fails a refused answer, and leaves its question open", async () => {
    const [id] = await pause(graph);
    const command = { resume: { [graph === "hosted" ? "1".repeat(32) : "c.0||other!0"]: "b" } };
    expect(await runs.wait(id, graph, { command, raiseError: false })).toHaveProperty("__error__");
    expect(await runs.wait(id, graph, answer("b"))).toMatchObject({ log: ["a", "b"] });
    expect(await statuses(id)).toEqual(["success", "error", "success"]);
  });

  it("applies an answer that was queued ahead of its question, unless it is cancelled", async () => {
    const id = await newThread();
    const { word, open } = closeGate();
    const first = await runs.create(id, graph, { input: { log: [word] } });
    await expect.poll(() => statuses(id), eventually).toEqual(["running"]);
    const enqueue = (resume: string) => runs.create(id, graph, { ...answer(resume), multitaskStrategy: "enqueue" });
    const [withdrawn, kept] = [await enqueue("x"), await enqueue("b")];
    await runs.cancel(id, withdrawn.run_id, true);
    expect(await statuses(id)).toEqual(["pending", "interrupted", "running"]);
    const [result, events] = [runs.join(id, kept.run_id), streamedLogs(id, kept.run_id)];
    open();
    expect(await result).toMatchObject({ log: [word, "b"], __interrupt__: [{ value: "Second?" }] });
    expect((await events).at(-1)).toBe(`${word}b`);
    expect(await statuses(id)).toEqual(["success", "interrupted", "success"]);
    expect((await streamedLogs(id, first.run_id)).at(-1)).toBe(word);
  });

  it("keeps the status of a request whose question new input has replaced", async () => {
    const [id] = await pause(graph);
    await finish(id, graph, { input: { log: ["again"] } });
    expect(await statuses(id)).toEqual(["success", "success"]);
  });

  it("deletes a run's record with the last of its requests", async () => {
    const [id, first] = await pause(graph);
    const ids = [first, await finish(id, graph, answer("b")), await finish(id, graph, answer("c"))];
    await runs.wait(id, "chat", { input: { messages: [] }, raiseError: false });
    for (const [index, runId] of ids.entries()) {
      expect(await cluster.saver.getRun(`eu::acme/${first}`)).toBeDefined();
      await runs.delete(id, runId);
      await expect(runs.get(id, runId)).rejects.toMatchObject({ status: 404 });
      expect(await runs.list(id)).toHaveLength(ids.length - index);
    }
    expect(await cluster.saver.getRun(`eu::acme/${first}`)).toBeUndefined();
  });

  it("streams a resume to a subscriber at another replica", async () => {
    const [id, first] = await pause(graph);
    const events = (await subscribe(otherReplica, id))[Symbol.asyncIterator]();
    const nextEnd = async () => {
      for (let event = await events.next(); ; event = await events.next())
        if (isRunEnd(event.value)) return event.value.event_id;
    };
    expect(await nextEnd()).toContain(first);
    const second = await finish(id, graph, answer("b"));
    expect(await nextEnd()).toContain(second);
    await events.return?.();
  });
});

it("takes another answer after a hosted graph's resume was stopped in the answered node", async () => {
  const [id] = await pause("hosted");
  await finish(id, "hosted", answer("b"));
  const { word } = closeGate();
  using entered = vi.spyOn(gates, "get");
  const { run_id } = await runs.create(id, "hosted", answer(word));
  await expect.poll(() => entered.mock.calls.flat(), eventually).toContain(word);
  await runs.cancel(id, run_id, true);
  expect(await runs.wait(id, "hosted", answer("c"))).toEqual({ log: ["a", "b", "c"] });
});

it("gives a submission its own result if an answer overtakes the wait for it", async () => {
  const [id, first] = await pause("native");
  const { listDocuments } = MemorySaver.prototype;
  let isAnswered = false;
  using _list = vi.spyOn(MemorySaver.prototype, "listDocuments").mockImplementation(async (query) => {
    const page = await listDocuments.call(cluster.saver, query);
    // The join has just found no resume, and has yet to wait for the run.
    if (!isAnswered && query.after?.includes("/resume.")) {
      isAnswered = true;
      await finish(id, "native", answer("b"));
    }
    return page;
  });
  expect([await runs.join(id, first), isAnswered]).toEqual([{ log: ["a"] }, true]);
});

it("follows a resume through a sleep, and ends one that a sleeping run refuses", async () => {
  const [id] = await pause("napper");
  const events = await collect(runs.stream(id, "napper", { ...answer("b"), streamMode: "values" }));
  expect(events.findLast(({ event }) => event === "values").data).toEqual({ log: ["a", "b", "rested"] });

  const [sleeping] = await pause("napper");
  await runs.create(sleeping, "napper", answer("long"));
  await expect.poll(async () => (await threads.getState(sleeping)).next, eventually).toEqual(["nap"]);
  await expect
    .poll(
      async () => (await cluster.saver.listRuns({ threadId: `eu::acme/${sleeping}`, limit: 1 }))[0]?.state.status,
      eventually,
    )
    .toBe("interrupted");
  const refused = await runs.wait(sleeping, "napper", {
    command: { resume: { "c.0||other!0": "b" } },
    raiseError: false,
  });
  expect(refused).toHaveProperty("__error__");
  expect(await statuses(sleeping)).toEqual(["error", "running", "success"]);
});

it("reads as few documents for a run's thirtieth resume as for its third", async () => {
  const [id] = await pause("native");
  const counts: number[] = [];
  for (let count = 0; count < 30; count++) {
    using reads = vi.spyOn(MemorySaver.prototype, "getDocument");
    await runs.wait(id, "native", { command: { update: { log: ["edit"] } } });
    counts.push(reads.mock.calls.filter(([key]) => key.startsWith("resume/")).length);
  }
  expect(counts.at(-1)).toBe(counts[2]);
});
