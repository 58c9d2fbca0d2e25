/** `useStream` rebuilds its queue after a reload from the `kwargs` of the thread's pending runs. */
import { MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { afterAll, expect, it } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { StateGraph as NativeGraph, MessagesAnnotation as NativeMessages } from "../../../src/mod.ts";
import { toWireRunsWithInput } from "../../../src/server/langgraph-api/runs/pending-inputs.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { startCluster, userInput, type Wire } from "./test-cluster.ts";

const hang = () => new Promise<never>(() => {});
const cluster = await startCluster(
  [
    fromLangGraph(new StateGraph(MessagesAnnotation).addNode("hang", hang).addEdge(START, "hang"), { name: "hosted" }),
    new NativeGraph(NativeMessages).addNode("hang", hang).addEdge(START, "hang").compile({ name: "native" }),
  ],
  "eu",
);
afterAll(() => cluster.close());

const grant = { subject: "app", tenant: "acme", actions: ["run", "read"], residency: ["eu"] } as const;
const api = cluster.replica({ access: () => grant });
const { runs, threads } = api.client();

async function createBusyThread(graph: string): Promise<string> {
  const { thread_id: id } = await threads.create();
  await runs.create(id, graph, { input: userInput("first") });
  await expect.poll(() => runs.list(id, { status: "running" }), { timeout: 20_000 }).toHaveLength(1);
  return id;
}

it.each(["hosted", "native"])("shows what the pending runs of a %s graph will apply", async (graph) => {
  const id = await createBusyThread(graph);
  const command = { update: userInput("edit"), goto: [{ node: "hang", input: userInput("sent") }] };
  const config = { configurable: { key: "k3y" } };
  const expected = new Map<string, object>();
  for (const [afterSeconds, kwargs] of [
    [0, { input: userInput("queued") }],
    [0, { command }],
    [3_600, { input: userInput("delayed") }],
    [0, { command: { resume: "yes" } }],
  ] as const)
    expected.set((await runs.create(id, graph, { ...kwargs, afterSeconds, config })).run_id, kwargs);
  const pending: Wire[] = await runs.list(id, { status: "pending", select: ["run_id", "kwargs"] });
  for (const [runId, kwargs] of expected)
    expect(pending.find(({ run_id }) => run_id === runId).kwargs).toMatchObject(kwargs);
  expect(JSON.stringify(pending)).not.toContain("k3y");
  for (const [runId, kwargs] of expected) expect(await runs.get(id, runId)).toMatchObject({ kwargs });
});

it.each([0, 3_600])("keeps input that is delayed by %i seconds from callers in other regions", async (afterSeconds) => {
  const id = await createBusyThread("hosted");
  const { run_id } = await runs.create(id, "hosted", { input: userInput("private"), afterSeconds });
  for (const path of [`/threads/${id}/runs`, `/threads/${id}/runs/${run_id}`]) {
    const readFrom = async (region: string) =>
      (await api.request(path, { headers: { "agentmatic-region": region } })).text();
    expect(await readFrom("eu-west-1")).toContain("private");
    expect(await readFrom("us-east-1")).not.toContain("private");
  }
});

it.each([
  { details: { assistantId: "a" }, resume: undefined },
  { details: { assistantId: "a", strategy: "enqueue" }, resume: "yes" },
])("shows a queued answer only if it came through this API: $details", async ({ details, resume }) => {
  const input = encodeValue({ kind: "one", value: "yes" });
  const call: Wire = { graphs: new Map(), resumesOf: () => ({ readInput: async () => ({ kind: "resume", input }) }) };
  const run: Wire = {
    runId: "r",
    threadId: "t",
    status: "queued",
    createdAtMs: 0,
    graph: { name: "native" },
    metadata: { __langgraph__: details },
  };
  const [shown]: Wire[] = await toWireRunsWithInput(call, [run]);
  expect(shown.kwargs.command?.resume).toBe(resume);
});
