/** Delayed runs, rollback, deletion, expiry and the options that langgraph.json sets. The store has a residency zone. */
import { Annotation, START, StateGraph } from "@langchain/langgraph";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";
import { afterAll, describe, expect, it, vi } from "vitest";
import { resolvePorts } from "../../../adapters/cluster/cluster-options.ts";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { MemorySaver, Annotation as NativeAnnotation, StateGraph as NativeGraph } from "../../../src/mod.ts";
import type { Ports } from "../../../src/ports.ts";
import { collect, post, startCluster, userInput, type Wire } from "./test-cluster.ts";

const log = { reducer: (a: string[], b: string[]) => [...a, ...b], default: (): string[] => [] };
const State = Annotation.Root({ log: Annotation<string[]>(log), out: Annotation<unknown> });
const work = (state: Wire) => (state.log.at(-1) === "hang" ? new Promise<never>(() => {}) : { log: ["done"] });
const echo = new StateGraph({ stateSchema: State, output: Annotation.Root({ out: State.spec.out }) })
  .addNode("work", (_state, { configurable = {} }) => ({
    out: Object.keys(configurable).filter((key) => key.startsWith("x-")),
  }))
  .addEdge(START, "work");
const cluster = await startCluster(
  [
    fromLangGraph(new StateGraph(State).addNode("work", work).addEdge(START, "work"), { name: "hosted" }),
    fromLangGraph(echo, { name: "echo" }),
    new NativeGraph({ log: NativeAnnotation<string[]>(log) })
      .addNode("work", work)
      .addEdge(START, "work")
      .compile({ name: "native" }),
  ],
  "eu",
);
afterAll(() => cluster.close());

const access = () => ({ subject: "app", tenant: "acme", actions: ["run", "read"] as const });
const api = cluster.replica({ access });
const { runs, threads, assistants, crons, store } = api.client();
const eventually = { timeout: 20_000 };
const say = (word: string) => ({ input: { log: [word] } });
const newThread = async () => (await threads.create()).thread_id;
const logOf = async (id: string) => (await threads.getState<Wire>(id)).values.log;
const statuses = async (id: string) => (await runs.list(id)).map(({ status }) => status);

describe.each(["hosted", "native"])("a %s graph", (graph) => {
  it.each([0, 1])("rolls back a cancelled run after %i others", async (earlier) => {
    const { thread_id: id } = await threads.create({ metadata: { topic: "tea" } });
    if (earlier) await runs.wait(id, graph, say("a"));
    const before = await logOf(id);
    const { run_id } = await runs.create(id, graph, say("hang"));
    await expect.poll(() => logOf(id), eventually).toContain("hang");
    await runs.cancel(id, run_id, true, "rollback");
    await expect(runs.get(id, run_id)).rejects.toMatchObject({ status: 404 });
    expect(await logOf(id)).toEqual(before);
    expect(JSON.stringify(await threads.getHistory(id))).not.toContain("hang");
    expect(await threads.get(id)).toMatchObject({ status: "idle", metadata: { topic: "tea" } });
    expect(await runs.wait(id, graph, say("b"))).toEqual({ log: [...(before ?? []), "b", "done"] });
  });

  it.each([1, 2])("keeps a run that slips in while run %i is being undone", async (count) => {
    const id = await newThread();
    for (let done = 0; done < count; done++) await runs.wait(id, graph, say("a"));
    const expected = [...(await logOf(id)), "b", "done"];
    const [latest] = await runs.list(id);
    const other = cluster.replica({ access }).client();
    using _admit = vi.spyOn(MemorySaver.prototype, "admit").mockImplementationOnce(async (admission) => {
      await other.runs.wait(id, graph, say("b"));
      return await cluster.saver.admit(admission);
    });
    await expect(runs.delete(id, latest!.run_id)).rejects.toMatchObject({ status: 409 });
    expect(await logOf(id)).toEqual(expected);
    expect(await runs.wait(id, graph, say("c"))).toEqual({ log: [...expected, "c", "done"] });
  });

  it("does not roll back under a queued run", async () => {
    const id = await newThread();
    const { run_id } = await runs.create(id, graph, say("hang"));
    await expect.poll(() => logOf(id), eventually).toContain("hang");
    await runs.create(id, graph, say("b"));
    await expect(runs.cancel(id, run_id, true, "rollback")).rejects.toMatchObject({ status: 409 });
    await runs.cancelMany({ threadId: id, status: "all", action: "rollback" });
    expect([await statuses(id), await logOf(id)]).toEqual([[], undefined]);
  });

  it("deletes runs and prunes history", async () => {
    const id = await newThread();
    for (const word of ["a", "b", "c"]) await runs.wait(id, graph, say(word));
    const [last, kept, first] = await runs.list(id);
    for (const run of [first, last]) await runs.delete(id, run!.run_id);
    expect(await runs.list(id)).toEqual([kept]);
    expect(await threads.prune([id], { strategy: "keep_latest" })).toEqual({ pruned_count: 1 });
    expect(await threads.getHistory(id)).toHaveLength(1);
    expect(await runs.wait(id, graph, say("d"))).toEqual({ log: ["a", "done", "b", "done", "d", "done"] });
  });

  it("undoes several runs, newest first", async () => {
    const id = await newThread();
    const words = ["first word", "second word", "third word"];
    for (const word of words) await runs.wait(id, graph, say(word));
    for (const { run_id } of await runs.list(id)) {
      await runs.delete(id, run_id);
      expect(JSON.stringify(await threads.getHistory(id, { limit: 50 }))).not.toContain(words.pop());
      expect((await logOf(id)) ?? []).toEqual(words.flatMap((word) => [word, "done"]));
    }
    expect(await runs.wait(id, graph, say("a"))).toEqual({ log: ["a", "done"] });
  });

  it.each([0, 1, 2])("repeats a second undo that failed after deleting %i records", async (count) => {
    const id = await newThread();
    for (const word of ["a", "b", "c"]) await runs.wait(id, graph, say(word));
    const [last, middle] = await runs.list(id);
    await runs.delete(id, last!.run_id);
    const { deleteRun } = MemorySaver.prototype;
    let calls = 0;
    using _delete = vi.spyOn(MemorySaver.prototype, "deleteRun").mockImplementation(async (runId) => {
      if (calls++ === count) throw new Error("the store is down");
      return await deleteRun.call(cluster.saver, runId);
    });
    await runs.delete(id, middle!.run_id).catch(() => runs.delete(id, middle!.run_id));
    expect([await statuses(id), await logOf(id)]).toEqual([["success"], ["a", "done"]]);
  });

  it("keeps a state update that followed the deleted run", async () => {
    const id = await newThread();
    for (const word of ["a", "b"]) await runs.wait(id, graph, say(word));
    await threads.updateState(id, { values: { log: ["edit"] } });
    await runs.delete(id, (await runs.list(id))[0]!.run_id);
    expect(await logOf(id)).toContain("edit");
  });

  it("undoes a run that started from an earlier checkpoint", async () => {
    const id = await newThread();
    await runs.wait(id, graph, say("a"));
    const { checkpoint } = await threads.getState(id);
    await runs.wait(id, graph, say("b"));
    await runs.wait(id, graph, { ...say("c"), checkpointId: checkpoint.checkpoint_id! });
    await runs.delete(id, (await runs.list(id))[0]!.run_id);
    expect(await logOf(id)).toEqual(["a", "done", "b", "done"]);
  });

  it.each([
    [[], []],
    [["a"], []],
    [["a"], ["c"]],
  ])("does not restore runs that the rollback strategy displaced between %j and %j", async (earlier, later) => {
    const id = await newThread();
    for (const word of earlier) await runs.wait(id, graph, say(word));
    const before = await logOf(id);
    for (const word of ["x", "y"]) {
      await runs.create(id, graph, { input: { log: [word, "hang"] }, multitaskStrategy: "rollback" });
      await expect.poll(() => logOf(id), eventually).toContain(word);
    }
    for (const word of ["b", ...later]) await runs.wait(id, graph, { ...say(word), multitaskStrategy: "rollback" });
    for (const { run_id } of (await runs.list(id, { limit: 1 + later.length })).reverse())
      await runs.delete(id, run_id);
    expect([await statuses(id), await logOf(id)]).toEqual([earlier.map(() => "success"), before]);
  });

  it("refuses to delete a run that rolled back a resumed run", async () => {
    const id = await newThread();
    await runs.wait(id, graph, { ...say("a"), interruptBefore: ["work"] });
    const { run_id } = await runs.create(id, graph, { command: { update: { log: ["hang"] } } });
    await expect.poll(() => runs.get(id, run_id), eventually).toMatchObject({ status: "running" });
    await runs.wait(id, graph, { ...say("b"), multitaskStrategy: "rollback" });
    await expect(runs.delete(id, (await runs.list(id))[0]!.run_id)).rejects.toMatchObject({ status: 422 });
    expect(await logOf(id)).toEqual(["a", "b", "done"]);
  });

  it("applies a command in supersteps", async () => {
    const updates = [{ values: null, asNode: "work", command: { update: { log: ["a"] }, goto: "work" } }];
    const { thread_id } = await threads.create({ graphId: graph, supersteps: [{ updates }] });
    expect(await threads.getState(thread_id)).toMatchObject({ values: { log: ["a"] }, next: ["work"] });
  });
});

describe("a delayed run", () => {
  const later = { ...say("a"), afterSeconds: 36_000 };

  it("has a UUID, and stays readable once cancelled", async () => {
    const id = await newThread();
    const run = await runs.create(id, "hosted", later);
    expect(run.run_id).toMatch(/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/);
    await runs.cancel(id, run.run_id, true);
    expect(await cluster.replica({ access }).client().runs.get(id, run.run_id)).toEqual({
      ...run,
      status: "interrupted",
    });
    expect(await runs.join(id, run.run_id)).toEqual({});
  });

  it("is subject to the multitask strategies of later runs", async () => {
    const id = await newThread();
    await runs.create(id, "hosted", later);
    await expect(runs.create(id, "hosted", { ...later, multitaskStrategy: "reject" })).rejects.toMatchObject({
      status: 409,
    });
    await runs.create(id, "hosted", { ...later, multitaskStrategy: "rollback" });
    await runs.wait(id, "hosted", { ...say("b"), multitaskStrategy: "interrupt" });
    expect((await statuses(id)).sort()).toEqual(["interrupted", "success"]);
  });

  it.each(["hosted", "native"])("blocks state updates of a %s graph until it is cancelled", async (graph) => {
    const id = await newThread();
    const { run_id } = await runs.create(id, graph, later);
    const update = () => threads.updateState(id, { values: { log: ["edit"] }, asNode: "work" });
    await expect(update()).rejects.toMatchObject({ status: 409 });
    expect((await threads.get(id)).status).toBe("busy");
    await runs.cancel(id, run_id, true);
    expect((await threads.get(id)).status).toBe("idle");
    await update();
    expect(await logOf(id)).toEqual(["edit"]);
  });

  it("makes its thread busy in searches and counts", async () => {
    const metadata = { topic: "delays" };
    for (const threadId of ["d1", "d2", "d3", "d4"]) await threads.create({ threadId, metadata });
    await runs.wait("d3", "approval", say("a"));
    for (const id of ["d1", "d3"]) await runs.create(id, "hosted", later);
    const search = async (query: object) =>
      (await threads.search({ metadata, sortBy: "thread_id", sortOrder: "asc", ...query })).map(
        ({ thread_id, status }) => `${thread_id} ${status}`,
      );
    const all = ["d1 busy", "d2 idle", "d3 busy", "d4 idle"];
    expect(await search({})).toEqual(all);
    expect(await search({ select: ["thread_id", "status"] })).toEqual(all);
    for (const status of ["busy", "idle", "interrupted", "error"] as const) {
      const expected = all.filter((entry) => entry.endsWith(status));
      expect(await search({ status })).toEqual(expected);
      expect(await search({ status, offset: 1 })).toEqual(expected.slice(1));
      expect(await threads.count({ metadata, status })).toBe(expected.length);
    }
    expect(await search({ status: "busy", ids: ["d1", "d2"] })).toEqual(["d1 busy"]);
  });

  it("can answer an interrupt", async () => {
    const id = await newThread();
    await runs.wait(id, "approval", say("a"));
    const { run_id } = await runs.create(id, "approval", { command: { resume: "yes" }, afterSeconds: 0.01 });
    expect(await runs.join(id, run_id)).toEqual({ log: ["a", "draft", "answer: yes"] });
  });
});

it.each([false, true])("rolls back a paused run, unless it has been answered (%s)", async (isAnswered) => {
  const id = await newThread();
  await runs.wait(id, "approval", say("a"));
  const [paused] = await runs.list(id);
  if (isAnswered) await runs.wait(id, "approval", { command: { resume: "yes" } });
  await runs.cancel(id, paused!.run_id, true, "rollback");
  expect(await statuses(id)).toHaveLength(isAnswered ? 2 : 0);
  expect(await logOf(id)).toEqual(isAnswered ? ["a", "draft", "answer: yes"] : undefined);
});

it("refuses to undo an answer", async () => {
  const id = await newThread();
  await runs.wait(id, "approval", say("a"));
  await runs.wait(id, "approval", { command: { resume: "yes" } });
  await expect(runs.delete(id, (await runs.list(id))[0]!.run_id)).rejects.toMatchObject({ status: 422 });
  expect(await logOf(id)).toEqual(["a", "draft", "answer: yes"]);
});

it("filters history by the runs' metadata", async () => {
  const id = await newThread();
  for (const word of ["a", "b"]) await runs.wait(id, "hosted", { ...say(word), metadata: { word } });
  expect(await threads.getHistory(id, { metadata: { word: "a" }, limit: 1 })).toMatchObject([
    { values: { log: ["a", "done"] } },
  ]);
});

it("waits for all values, whatever the output schema", async () => {
  expect(await runs.wait(null, "echo", say("a"))).toEqual({ log: ["a"], out: [] });
});

it("extracts paths, and deletes an assistant's threads", async () => {
  const { assistant_id } = await assistants.create({ graphId: "chat" });
  const ids = [await newThread(), await newThread()];
  await runs.wait(ids[0]!, assistant_id, { input: userInput("Hi") });
  const extract = { last: "values.messages[-1].content", absent: "metadata.constructor" };
  const found = await api.request("/threads/search", post({ ids: [ids[0]], select: ["status"], extract }));
  expect(await found.json()).toEqual([{ status: "idle", extracted: { last: "Hey", absent: null } }]);
  await assistants.delete(assistant_id, { deleteThreads: true });
  expect(await threads.search({ ids })).toMatchObject([{ thread_id: ids[1] }]);
});

it("streams a thread's lifecycle and state updates", async () => {
  const id = await newThread();
  await runs.wait(id, "hosted", say("a"));
  await threads.updateState(id, { values: { log: ["edit"] } });
  const stream = threads.joinStream(id, { lastEventId: "-", streamMode: ["lifecycle", "state_update"] });
  expect(await collect(stream, ({ event }) => event === "state_update")).toMatchObject([
    { event: "metadata", data: { attempt: 1 } },
    { event: "metadata", data: { status: "run_done" } },
    { data: { state: { values: { log: ["a", "done", "edit"] } } } },
  ]);
});

it("stores a 3 MB item", async () => {
  await store.putItem(["files"], "large", { text: "x".repeat(3 * 1024 * 1024) });
  expect((await store.getItem(["files"], "large"))?.value.text).toHaveLength(3 * 1024 * 1024);
});

it("copies the selected headers, but never credentials", async () => {
  const replica = cluster.replica({ configurableHeaders: { includes: ["X-*"], excludes: ["*secret*"] } });
  const client = replica.client({ "x-plan": "pro", "x-my-secret": "1", "x-api-key": "2" });
  expect(await client.runs.wait(null, "echo", say("a"))).toMatchObject({ out: ["x-plan"] });
});

it("runs custom routes and middleware after authentication", async () => {
  const app = new Hono<{ Variables: { auth: Wire } }>()
    .use("/runs/wait", async (c, next) => {
      (await c.req.json<{ input: { log: string[] } }>()).input.log.push("edited");
      await next();
    })
    .get("/me", (c) => c.text(c.get("auth").user.identity))
    .get("/teapot", () => Promise.reject(new HTTPException(418)));
  const auth = new Auth().authenticate(({ headers }) => headers.get("x-user") ?? "");
  const replica = cluster.replica({ app, auth, disable: ["store"] });
  const headers = { "x-user": "ada" };
  expect((await replica.request("/me")).status).toBe(401);
  expect(await (await replica.request("/me", { headers })).text()).toBe("ada");
  expect((await replica.request("/teapot", { headers })).status).toBe(418);
  expect(await replica.client(headers).runs.wait(null, "hosted", say("a"))).toEqual({ log: ["a", "edited", "done"] });
});

describe("expiry", () => {
  /** Returns ports whose clock is ahead, and on which the sweep of each minute comes quickly. */
  function portsAfter(minutes: number): { ports: Ports } {
    const ports = resolvePorts({ topology: "coordinator-worker" });
    const clock = { ...ports.clock, wallMs: () => Date.now() + minutes * 60_000 };
    const after: Ports["timers"]["after"] = (ms, ...rest) => ports.timers.after(ms === 60_000 ? 50 : ms, ...rest);
    return { ports: { ...ports, clock, timers: { after } } };
  }

  it("deletes or prunes unused threads, and ends crons", async () => {
    const [expired, pruned, kept] = [await newThread(), await newThread(), await newThread()] as const;
    await api.request(`/threads/${pruned}`, { ...post({ ttl: { ttl: 5, strategy: "keep_latest" } }), method: "PATCH" });
    await threads.update(kept, { ttl: 600 });
    const client = cluster.replica({ access, threadTtl: { strategy: "delete", ttlMs: 300_000 } }).client();
    for (const id of [expired, pruned, kept]) await client.runs.wait(id, "hosted", say("a"));
    const end_time = new Date(Date.now() + 300_000).toISOString();
    await api.request("/runs/crons", post({ assistant_id: "hosted", schedule: "* * * * *", end_time }));
    expect(await crons.search()).toMatchObject([{ end_time, next_run_date: expect.any(String) }]);

    cluster.replica({}, portsAfter(10));
    await expect.poll(() => threads.search({ ids: [expired] }), eventually).toEqual([]);
    await expect.poll(() => threads.getHistory(pruned), eventually).toHaveLength(1);
    await expect.poll(() => crons.search(), eventually).toMatchObject([{ next_run_date: null }]);
    expect(await threads.getHistory(kept)).toHaveLength(3);
  });

  it("restarts the TTL of the items that are read", async () => {
    const storeTtl = { ttlMs: 600_000, refreshOnRead: true };
    const storeAfter = (minutes: number) => cluster.replica({ storeTtl }, portsAfter(minutes)).client().store;
    for (const key of ["read", "unread"]) await storeAfter(0).putItem(["notes"], key, {});
    await storeAfter(8).getItem(["notes"], "read");
    expect(await storeAfter(16).searchItems(["notes"])).toMatchObject({ items: [{ key: "read" }] });
    expect(await storeAfter(24).getItem(["notes"], "read", { refreshTtl: false })).not.toBeNull();
    expect(await storeAfter(27).getItem(["notes"], "read")).toBeNull();
  });
});
