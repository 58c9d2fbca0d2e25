// Hosted graphs together with the HTTP routes, encryption, thread records and retention.
import { END, interrupt, type LangGraphRunnableConfig, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { AgentmaticSaver, fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { dataApiOf } from "../../../../src/run/api/data-api-of.ts";
import type { RunResult, RunsApi, RunView, ThreadState } from "../../../../src/run/api/runs-api.ts";
import { createRunsApp } from "../../../../src/server/http/create-runs-app.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { compressed, encrypted, KeyRing, RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { portsAt } from "../../../support/data-api.ts";
import { orderGraph, State } from "../sample-graphs.ts";
import { serveHosted } from "../serve-hosted.ts";

const thread = { threadId: "t" };
const approvalGraph = () => orderGraph((node) => node === "ship" && interrupt("ship?"));

function httpClient(runs: RunsApi) {
  const app = createRunsApp(runs);
  return async <Result>(method: string, path: string, body?: object) => {
    const headers = { "content-type": "application/json" };
    const response = await app.request(path, { method, headers, body: JSON.stringify(body) });
    return (await response.json()) as Result;
  };
}

it("runs, edits, forks and resumes over HTTP on an encrypted store", async () => {
  const plain = new MemorySaver();
  const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))}`);
  const call = httpClient((await serveHosted(approvalGraph(), "graph", compressed(encrypted(plain, { keys })))).local);
  const run = async (path: string, body: object) =>
    await call<RunResult>("GET", `/runs/${(await call<RunView>("POST", path, body)).runId}/result`);
  const paused = await run("/runs", { ...thread, graph: "graph", input: { log: ["secret"] } });
  expect(paused.interrupts).toMatchObject([{ value: "ship?" }]);
  await call("POST", "/threads/t/state", { values: { log: ["edit"] }, asNode: "charge" });
  expect(await call("GET", "/threads/t")).toMatchObject({ status: "interrupted" });
  await call("POST", "/threads/t/fork", { newThreadId: "copy" });
  for (const id of ["t", "copy"]) {
    const { output } = await run(`/threads/${id}/resume`, { answer: "yes" });
    expect(output).toEqual({ log: ["secret", "charge", "edit", "ship"] });
    expect((await call<{ states: ThreadState[] }>("GET", `/threads/${id}/history`)).states[0]!.values).toEqual(output);
  }
  for (const threadId of ["t", "lg/t", "copy", "lg/copy"]) {
    const stored = await plain.list({ threadId, limit: 100 });
    const text = JSON.stringify(stored, (_, item) =>
      item instanceof Uint8Array ? new TextDecoder().decode(item) : item,
    );
    expect([stored.length > 0, text.includes("secret")]).toEqual([true, false]);
  }
});

it("makes an interrupted thread idle only with an update that leaves no node to run", async () => {
  const { runs, run } = await serveHosted(approvalGraph());
  const count = async (status: "idle" | "interrupted") =>
    (await dataApiOf(runs).searchThreads({ statuses: [status] })).threads.length;
  await run({});
  await runs.updateState({ ...thread, values: {}, asNode: "charge" });
  expect([await count("idle"), await count("interrupted")]).toEqual([0, 1]);
  await runs.updateState({ ...thread, values: null, asNode: END });
  expect([await count("idle"), await count("interrupted")]).toEqual([1, 0]);
});

it("keeps state and metadata when runs expire, and deletes both when the thread does", async () => {
  const { runs, run, saver } = await serveHosted(approvalGraph());
  const data = dataApiOf(runs);
  const expiry = (days: number) => ({ ttlMs: 1_000, ports: portsAt(() => Date.now() + days * 86_400_000) });
  const { createdAtMs, metadata } = await data.createThread({ ...thread, metadata: { owner: "ada" } });
  await run({});
  expect(await new ThreadExpiry(saver, expiry(1)).sweep()).toBe(0);
  await runs.wait((await runs.resume({ ...thread, answer: "yes" })).runId);
  await run({});
  await runs.wait((await runs.resume({ ...thread, answer: "yes" })).runId);
  expect(await new RunExpiry(saver, expiry(1)).sweep()).toBe(1);
  expect(await data.getThread(thread)).toMatchObject({ createdAtMs, metadata, status: "idle" });
  expect((await run({})).output).toEqual({ log: ["charge", "ship", "charge", "ship", "charge"] });
  await new ThreadExpiry(saver, { ...expiry(2), expireInterrupted: true }).sweep();
  expect((await data.searchThreads({})).threads).toEqual([]);
  expect(await saver.get("lg/t", "")).toBeUndefined();
});

it("treats a thread that has only LangGraph state as existing", async () => {
  const { runs, saver } = await serveHosted(orderGraph());
  const data = dataApiOf(runs);
  const checkpointer = new AgentmaticSaver(saver);
  const builder = new StateGraph(State).addNode("noop", () => ({})).addEdge(START, "noop");
  await builder.compile({ checkpointer }).invoke({ log: ["private"] }, { configurable: { thread_id: "t" } });
  await checkpointer.release();
  await expect(data.createThread(thread)).rejects.toMatchObject({ code: "AlreadyExists" });
  await data.patchThread({ ...thread, metadata: { owner: "ada" } });
  expect((await data.searchThreads({ metadata: { owner: "ada" } })).threads).toMatchObject([thread]);
  await data.deleteThread(thread);
  await expect(runs.getState(thread)).rejects.toMatchObject({ code: "NotFound" });
});

it("uses the cluster's default store", async () => {
  const { run, saver } = await serveHosted(orderGraph());
  const { output } = await run({});
  const runner = () => ({ start: () => Promise.reject(new Error("submitted")) });
  const graph = fromLangGraph(orderGraph(), { cluster: { runner, defaultSaver: async () => saver } });
  expect((await graph.getState(thread)).values).toEqual(output);
  await expect(graph.invoke({}, thread)).rejects.toThrow("submitted");
});

it("accepts an authenticated user only from the server's own process", async () => {
  const whoAmI = (_: unknown, { configurable }: LangGraphRunnableConfig) => ({
    last: configurable?.langgraph_auth_user,
  });
  const { runs, local } = await serveHosted(new StateGraph(State).addNode("who", whoAmI).addEdge(START, "who"));
  const denied = { code: "InvalidArgument", details: { field: "langgraph_auth_user" } };
  const configurable = { langgraph_auth_user: "admin" };
  const langgraph = { modes: [], configurable: ["json", JSON.stringify(configurable)] };
  const target = { ...thread, graph: "graph" };
  for (const context of [configurable, { __langgraph__: { configurable } }, { langgraph }]) {
    const run = { ...target, settings: { context } };
    const encoded = { kind: "input", input: encodeValue({}), settings: encodeValue({ context }) } as const;
    await expect(runs.submit(run)).rejects.toMatchObject(denied);
    await expect(runs.submit({ ...target, encoded })).rejects.toMatchObject(denied);
    await expect(runs.resume(run)).rejects.toMatchObject(denied);
    await expect(runs.putSchedule({ scheduleId: "s", atMs: 1, run })).rejects.toMatchObject(denied);
    expect(await httpClient(local)("POST", "/runs", run)).toMatchObject({ error: denied });
  }
  const values = { __langgraph_update__: ["json", JSON.stringify({ configurable })] };
  await expect(runs.updateState({ ...target, values })).rejects.toMatchObject(denied);

  const context = { langgraph, __langgraph__: { configurable: { langgraph_auth_user: "ada" } } };
  const { runId } = await local.submit({ ...target, settings: { context } });
  expect((await local.wait(runId)).output).toMatchObject({ last: "ada" });
});
