/** Thread records, search and the long-term store behave alike on every saver. */

import { afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { LocalRunner } from "../../../src/engine/local/local-runner.ts";
import {
  Annotation,
  Command,
  END,
  entrypoint,
  LongTermStore,
  type Saver,
  START,
  StateGraph,
} from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type {
  DataApi,
  SearchRunsRequest,
  SearchThreadsRequest,
} from "../../../src/run/api/thread-search-and-store-api.ts";
import { end } from "../../../src/run/lifecycle/state-transitions.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import {
  compressed,
  deleteExpiredItems,
  encrypted,
  erase,
  KeyRing,
  ThreadExpiry,
} from "../../../src/storage/savers.ts";
import { readBacklog } from "../../../src/storage/search/read-backlog.ts";
import { cancelPausedRun } from "../../../src/storage/waits/thread-runs/cancel-run.ts";
import { admitRun } from "../../../src/testing/conformance/fixtures.ts";
import { admitAndPause, wakeRuns } from "../../../src/testing/conformance/wait-fixtures.ts";
import { openDataApi, portsAt, seedRun } from "../../support/data-api.ts";
import type { Harness, HarnessContext } from "../conformance/harness.ts";

let nowMs: number;
let context: HarnessContext;
let saver: Saver;
let data: DataApi;
const ports = portsAt(() => nowMs);
const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))}`);
const runIds = async (request: SearchRunsRequest) => (await data.searchRuns(request)).runs.map(({ runId }) => runId);
const threadIds = async (request: SearchThreadsRequest) =>
  (await data.searchThreads(request)).threads.map(({ threadId }) => threadId);

describe.each([
  "memory",
  "memory encrypted",
  "sqlite",
  "sqlite encrypted",
  "postgres",
  "postgres encrypted",
  "redis",
  "s3",
])("%s", (name) => {
  const [kind, isEncrypted] = name.split(" ");
  let harness: Harness;
  let plainSaver: Saver;

  beforeAll(async () => {
    ({ harness } = await import(`../conformance/${kind}.ts`));
    expect(await harness.available()).toBeUndefined();
  }, 180_000);
  beforeEach(async () => {
    nowMs = 1_000;
    context = await harness.create();
    plainSaver = await context.open();
    saver = isEncrypted ? compressed(encrypted(plainSaver, { keys })) : plainSaver;
    data = openDataApi(saver, { ports });
  }, 60_000);
  afterEach(() => context.dispose(), 60_000);

  test("a question stays listed after the input behind it was cancelled", async () => {
    const executing = Promise.withResolvers<void>();
    const graph = new StateGraph({ answer: Annotation<unknown>() })
      .addNode("ask", (_, ctx) => executing.promise.then(() => ({ answer: ctx.interrupt("OK?") })))
      .addEdge(START, "ask")
      .compile({ name: "asker", checkpointer: saver });
    const first = await graph.start({}, { threadId: "t" }, []);
    const second = await graph.start({}, { threadId: "t" }, []);
    await saver.updateRun(second.runId, end((await saver.getRun(second.runId))!, "cancelled", { checkpointId: null }));
    expect((await second.end).status).toBe("cancelled");
    executing.resolve();
    await first.end;
    expect(await threadIds({ statuses: ["interrupted"] })).toEqual(["t"]);
    expect(await threadIds({ statuses: ["idle"] })).toEqual([]);
  });

  test("a question stays listed after runs that started and changed nothing, until it is cancelled", async () => {
    const graph = new StateGraph({ answers: Annotation<unknown>() })
      .addNode("ask", (_, ctx) => ({ answers: [ctx.interrupt("OK?"), ctx.interrupt("Sure?")] }))
      .addEdge(START, "ask")
      .compile({ name: "asker", checkpointer: saver });
    await graph.invoke({}, { threadId: "t", runId: "first" });
    await graph.invoke(new Command({ resume: true }), { threadId: "t", runId: "answer" });
    const runner = new LocalRunner({ plan: graph.plan, saver, ports: systemPorts });
    const { graph: ref } = (await saver.getRun("first"))!.spec;
    const input = { threadId: "t", graph: ref, kind: "input", input: encodeValue({}), events: [] } as const;
    expect((await (await runner.start(input, AbortSignal.abort())).end).status).toBe("cancelled");
    expect(await threadIds({ statuses: ["interrupted"] })).toEqual(["t"]);
    await cancelPausedRun(saver, (await saver.getRun("first"))!, systemPorts, null);
    expect(await threadIds({ statuses: ["idle"] })).toEqual(["t"]);
  });

  test("reads each run's timeline from its thread's commits", async () => {
    const graph = new StateGraph({ left: Annotation<number>() })
      .addNode("tick", ({ left = 1 }) => ({ left: left - 1 }))
      .addEdge(START, "tick")
      .addConditionalEdges("tick", ({ left }) => (left ? "tick" : END))
      .compile({ name: "countdown", checkpointer: saver });
    const runs = Object.entries({ first: 2, second: 6, third: 1 });
    for (const [runId, left] of runs) await graph.invoke({ left }, { threadId: "t", runId });
    for (const [runId, left] of runs) {
      const { steps } = await data.getTimeline({ runId });
      expect(steps.flatMap(({ nodes }) => nodes)).toHaveLength(left);
    }
  });

  test("lists a finished workflow's input and tasks, also a failure that only its last commit stores", async () => {
    const graph = entrypoint({ name: "invoice" }, async (_file: string, ctx) => {
      await ctx.task("download", () => 2);
      await ctx.task("notify", () => Promise.reject(new Error("busy"))).catch(() => {});
    });
    await using stack = new AsyncDisposableStack();
    const worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [graph], store: saver });
    stack.defer(() => worker.close({ drainMs: 0 }));
    const config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
    stack.defer(() => config.close());
    const { runs } = config.coordinator(saver);
    const { runId } = await runs.submit({ graph: "invoice", input: "a.pdf" });
    await runs.wait(runId);
    expect(await data.listTasks!({ runId })).toMatchObject({
      input: "a.pdf",
      tasks: [{ result: 2 }, { error: "Error: busy" }],
    });
  }, 60_000);

  test("finds runs and threads newest first by every filter", async () => {
    const graph = 'é","version":"\\';
    const metadata = { user: { id: 1, name: "a\0" }, createdAtMs: 99, terms: "" };
    await seedRun(saver, { runId: "d", threadId: "acme/t", atMs: 10, status: "interrupted", metadata });
    await seedRun(saver, { runId: "c", threadId: "acme/t", atMs: 30, status: "failed", graph });
    await seedRun(saver, { runId: "b", threadId: "acme2/t", atMs: 20, status: "interrupted" });
    await seedRun(saver, { runId: "a", atMs: 20, status: "queued", metadata: {} });
    await seedRun(saver, { runId: "lg/a", atMs: 40, graph: "agentmatic.langgraph" });
    await data.createThread({ threadId: "empty", metadata });

    expect(await runIds({})).toEqual(["c", "b", "a", "d"]);
    expect(await runIds({ graph })).toEqual(["c"]);
    expect(await runIds({ statuses: ["queued", "failed"] })).toEqual(["c", "a"]);
    expect(await runIds({ tenant: "acme" })).toEqual(["c", "d"]);
    expect(await runIds({ threadId: "acme/t", graph: "chat" })).toEqual(["d"]);
    expect(await runIds({ sinceMs: 20, untilMs: 30 })).toEqual(["b", "a"]);
    expect(await runIds({ metadata: { createdAtMs: "99" } })).toEqual([]);
    expect(await data.searchRuns({ metadata: { user: { name: "a\0", id: 1 } } })).toMatchObject({
      runs: [{ metadata }],
    });
    expect(await runIds({ after: (await data.searchRuns({ limit: 2 })).next })).toEqual(["a", "d"]);
    expect((await data.searchRuns({ limit: 4 })).next).toBeUndefined();

    expect((await data.searchThreads({})).threads).toMatchObject([
      { threadId: "empty", status: "idle", metadata },
      { threadId: "acme2/t", status: "interrupted" },
      { threadId: "a", status: "busy" },
      { threadId: "acme/t", status: "error", graph, lastRunId: "c", createdAtMs: 10, updatedAtMs: 30 },
    ]);
    expect(await threadIds({ statuses: ["interrupted"] })).toEqual(["acme2/t"]);
    expect(await threadIds({ graph: "chat" })).toEqual(["acme2/t", "a"]);
    expect(await threadIds({ tenant: "acme" })).toEqual(["acme/t"]);
    expect(await threadIds({ metadata })).toEqual(["empty"]);
    await expect(data.deleteThread({ threadId: "a" })).rejects.toMatchObject({ code: "ThreadBusy" });
  });

  test("a thread has the status of its paused run, whatever came later, and sorts by its last wake-up", async () => {
    const outcome = { checkpointId: null };
    await admitAndPause(saver, { holdsThread: false, dueMs: 0 }, { threadId: "asks", runId: "asks", createdAtMs: 1 });
    await saver.updateRun(
      "late",
      end(await admitRun(saver, { threadId: "asks", runId: "late", createdAtMs: 2 }), "failed", outcome),
    );
    await admitAndPause(saver, {}, { threadId: "sleeps", createdAtMs: 3 });
    await admitRun(saver, { threadId: "sleeps", createdAtMs: 4 });
    expect(await threadIds({ statuses: ["interrupted"] })).toEqual(["sleeps", "asks"]);
    expect(await threadIds({ statuses: ["busy", "error", "idle"] })).toEqual([]);
    expect(await readBacklog(saver, 5)).toEqual(new Map());

    await wakeRuns(saver, { nowMs: 50 });
    expect(await threadIds({ statuses: ["busy"] })).toEqual(["asks"]);
    expect([...(await readBacklog(saver, 60)).values()]).toEqual([{ graph: "chat", count: 1, oldestMs: 50 }]);
    const lister = saver.searchIndex?.lister;
    if (!lister) return;
    // With few candidates, a listing sorts them. Otherwise it reads the indexes in order.
    for (const maxCandidates of [1, 5_000]) {
      Object.assign(plainSaver.searchIndex!.lister!, { maxCandidates });
      const first = (isAscending: boolean) =>
        lister.list(
          { termSets: [[]], excludedTerms: [], plainIdsOnly: false },
          { order: { by: "updatedAt", isAscending }, offset: 0, limit: 1 },
        );
      expect([await first(false), await first(true)]).toMatchObject([
        [{ id: "asks", updatedAtMs: 50 }],
        [{ id: "sleeps" }],
      ]);
    }
  });

  test("creates, patches and deletes a thread", async () => {
    const threadId = "t";
    const created = await data.createThread({ threadId, metadata: { draft: true } });
    await expect(data.createThread({ threadId })).rejects.toMatchObject({ code: "AlreadyExists" });
    expect(await data.createThread({ threadId, ifExists: "return" })).toEqual(created);
    await seedRun(saver, { runId: "r", threadId, atMs: 1_500, metadata: { a: 1 } });
    nowMs = 2_000;
    await Promise.all(
      Object.entries({ a: 1, b: 2, draft: null }).map(([key, value]) =>
        data.patchThread({ threadId, metadata: { [key]: value } }),
      ),
    );
    expect(await data.getThread({ threadId })).toEqual({
      ...created,
      metadata: { a: 1, b: 2 },
      updatedAtMs: 2_000,
      graph: "chat",
      lastRunId: "r",
    });
    expect(await threadIds({ metadata: { a: 1, b: 2 } })).toEqual([threadId]);
    expect(await threadIds({ metadata: { draft: true } })).toEqual([]);

    await data.deleteThread({ threadId });
    await expect(data.patchThread({ threadId, metadata: {} })).rejects.toMatchObject({ code: "NotFound" });
    await seedRun(saver, { runId: "r", threadId, atMs: 3_000 });
    expect(await runIds({ metadata: { a: 1 } })).toEqual([]);
    expect(await data.patchThread({ threadId, metadata: {} })).toMatchObject({ createdAtMs: 3_000 });
  });

  test("keeps a thread's status across state updates", async () => {
    await seedRun(saver, { runId: "paused", atMs: 10, status: "interrupted" });
    await seedRun(saver, { runId: "edit", threadId: "paused", atMs: 20, kind: "update" });
    await seedRun(saver, { runId: "rejected", atMs: 30, kind: "update", status: "failed" });
    expect(await threadIds({ statuses: ["interrupted"] })).toEqual(["paused"]);
    expect(await threadIds({ statuses: ["idle"] })).toEqual(["rejected"]);
  });

  test("a conditional write detects another write in the same millisecond", async () => {
    const address = { namespace: ["counters"], key: "a" };
    await data.putItem({ ...address, value: { count: 1 } });
    const ifUpdatedAtMs = (await data.getItem(address))!.updatedAtMs;
    await data.putItem({ ...address, value: { count: 2 } });
    await expect(data.putItem({ ...address, value: {}, ifUpdatedAtMs })).rejects.toMatchObject({ code: "Conflict" });
  });

  test("stores, filters and expires items", async () => {
    const store = new LongTermStore(data);
    const search = async (...request: Parameters<typeof store.search>) =>
      (await store.search(...request)).map(({ key }) => key);
    const large = { text: "x".repeat(3_200_000) };
    await store.put(["users", "ada"], "a", { rank: 1 });
    await store.put(["users", "bob"], "b", { rank: 2 }, { ttlMs: 500 });
    await store.put(["users/ada"], "eu::c", large);
    nowMs = 1_200;
    await store.put(["users", "ada"], "a", { rank: 3 });

    expect(await store.get(["users", "ada"], "a")).toMatchObject({
      value: { rank: 3 },
      createdAtMs: 1_000,
      updatedAtMs: 1_200,
    });
    expect((await store.get(["users/ada"], "eu::c"))?.value).toEqual(large);
    expect(await search(["users"])).toEqual(["a", "b"]);
    expect(await search([], { offset: 1, limit: 1 })).toEqual(["b"]);
    expect(await search([], { filter: { rank: { $gte: 2, $nin: [3] } } })).toEqual(["b"]);
    expect(await store.listNamespaces({ maxDepth: 1 })).toEqual([["users"], ["users/ada"]]);
    expect(await store.listNamespaces({ prefix: ["*"], suffix: ["bob"] })).toEqual([["users", "bob"]]);

    nowMs = 1_500;
    await store.delete(["users/ada"], "eu::c");
    expect(await store.get(["users", "bob"], "b")).toBeNull();
    expect(await search([])).toEqual(["a"]);
    expect(await deleteExpiredItems(saver, nowMs)).toBe(1);
  });

  test("erases and expires records and items", async () => {
    const item = { namespace: ["n"], key: "k", value: {} };
    for (const tenant of ["acme", "other"]) {
      await data.createThread({ threadId: `${tenant}/t` });
      await data.putItem({ ...item, tenant });
    }
    await data.createThread({ threadId: "t", context: { caller: "zoe" } });
    await data.putItem({ ...item, context: { caller: "zoe" } });
    for (const subject of [{ tenant: "acme" }, { caller: "zoe" }]) {
      const expected = { threads: 1, runs: 0, documents: 2, mentions: [] };
      expect(await erase(saver, subject, { dryRun: true })).toEqual(expected);
      expect(await erase(saver, subject)).toEqual(expected);
    }
    expect(await threadIds({})).toEqual(["other/t"]);
    expect(await saver.listDocuments({ prefix: "item/", limit: 10 })).toHaveLength(1);

    nowMs = 9_000;
    await data.createThread({ threadId: "recent" });
    await seedRun(saver, { runId: "renamed", atMs: 10 });
    await data.patchThread({ threadId: "renamed", metadata: { title: "new" } });
    await new ThreadExpiry(saver, { ttlMs: 1_000, ports }).sweep();
    expect(await threadIds({})).toEqual(["recent", "renamed"]);
  });
});
