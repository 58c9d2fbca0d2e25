/** What checkpoints say about the runs and tasks that wrote them. The store has a zone, and the caller a tenant. */
import { afterAll, expect, it } from "vitest";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";
import { startCluster, type Wire } from "./test-cluster.ts";

const native = new StateGraph({ log: Annotation<string[]>() })
  .addNode("work", () => ({}))
  .addEdge(START, "work")
  .compile({ name: "native" });
const cluster = await startCluster([native], "eu");
afterAll(() => cluster.close());

const access = () => ({ subject: "app", tenant: "acme", actions: ["run", "read"] as const });
const { runs, threads } = cluster.replica({ access }).client();
const start = { input: { log: ["start"] }, metadata: { topic: "tea" } };
const answer = { command: { resume: "yes" }, metadata: { topic: "milk" } };
const runIdsOf = (states: Wire[]) => states.map(({ metadata }) => metadata.run_id);

async function run(threadId: string, graph: string, options: object): Promise<string> {
  const { run_id } = await runs.create(threadId, graph, options);
  await runs.join(threadId, run_id);
  return run_id;
}

it("names the run that wrote each checkpoint of a subgraph", async () => {
  const { thread_id: id } = await threads.create();
  const first = await run(id, "nested", start);
  const { state } = (await threads.getState(id, undefined, { subgraphs: true })).tasks[0]!;
  expect(state!.metadata!.run_id).toBe(first);
  const second = await run(id, "nested", answer);
  const checkpoint = { checkpoint_ns: state!.checkpoint.checkpoint_ns };
  expect(runIdsOf(await threads.getHistory(id, { checkpoint }))).toEqual([second, first, first, first]);
  expect(await threads.getHistory(id, { checkpoint, metadata: start.metadata })).toHaveLength(3);
});

it("keeps runs, times and tasks in a copy of a copy, after the original is deleted", async () => {
  const describe = async (threadId: string) =>
    [await threads.getState(threadId), ...(await threads.getHistory(threadId))].map(
      ({ metadata, created_at, tasks }) => [metadata!.run_id, created_at, tasks],
    );
  const { thread_id: id } = await threads.create();
  const first = await run(id, "approval", start);
  const original = await describe(id);
  const { thread_id: copy } = await threads.copy((await threads.copy(id)).thread_id);
  // Access to a copy gives no access to the runs of the original.
  expect(await threads.getHistory(copy, { metadata: start.metadata })).toEqual([]);
  await threads.delete(id);
  expect(await describe(copy)).toEqual(original);
  const second = await run(copy, "approval", answer);
  expect(runIdsOf(await threads.getHistory(copy))).toEqual([second, first, first, first]);
});

it("names no run for the copy of a native graph's thread, which starts with a new checkpoint", async () => {
  const { thread_id: id } = await threads.create();
  await run(id, "native", start);
  expect(runIdsOf(await threads.getHistory((await threads.copy(id)).thread_id))).toEqual([undefined]);
});

it("shows the results of an earlier checkpoint's tasks", async () => {
  const { thread_id: id } = await threads.create();
  await run(id, "approval", start);
  await run(id, "approval", answer);
  const history = await threads.getHistory(id);
  expect(history.flatMap(({ tasks }) => tasks.map(({ result }) => result))).toEqual(
    ["answer: yes", "draft", "start"].map((entry) => ({ log: [entry] })),
  );
  for (const { checkpoint, tasks } of history) expect((await threads.getState(id, checkpoint)).tasks).toEqual(tasks);
});
