import { AsyncLocalStorage } from "node:async_hooks";
import { describe, expect, test } from "vitest";
import { currentContextOrNone } from "../../../../src/engine/graph/nodes/node-context.ts";
import {
  Annotation,
  entrypoint,
  getConfig,
  InMemoryCache,
  MemorySaver,
  type NodeRunContext,
  outsideRun,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { ambientRun } from "../../../../src/run/residency/ambient-run.ts";

const region = "eu-west-1";
type Job = () => Promise<unknown>;

/** Runs a job of Bo's run in the async context of Ada's, as a shared queue can. */
async function runInOtherContext(createJob: (ctx: NodeRunContext) => Job, ada: object, bo: object, options: object) {
  const [job, result] = [Promise.withResolvers<Job>(), Promise.withResolvers()];
  const graph = entrypoint({ name: "main", region, ...options }, async (name: string, ctx) => {
    if (name === "Bo") job.resolve(createJob(ctx));
    else result.resolve((await job.promise)());
    return await result.promise;
  });
  await Promise.all([graph.invoke("Ada", { threadId: "ada", ...ada }), graph.invoke("Bo", { threadId: "bo", ...bo })]);
  return await result.promise;
}

/** The outbound guard, the caches and nested runs all read the ambient run. */
async function describeRun() {
  return [(await ambientRun()?.resolveOwner())?.user ?? "nobody", ambientRun()?.residency ? "eu" : "anywhere"];
}

const inner = entrypoint("inner", describeRun);
const calls: Record<string, (ctx: NodeRunContext) => Job> = {
  task: (ctx) => () => ctx.task("describe", describeRun),
  subgraph: (ctx) => () => inner.invoke({}, ctx),
  child: (ctx) => () => ctx.runChild(inner, {}),
  "run with a copy of ctx": (ctx) => () => inner.invoke({}, { ...ctx, threadId: "own" }),
  "stream with a copy of ctx": (ctx) => async () =>
    (await inner.stream({}, { ...ctx, threadId: "own", streamMode: "values" }).next()).value,
  "bound job": () => AsyncLocalStorage.bind(() => getConfig().task("describe", describeRun)),
};

describe.each([true, false])("behind a shared queue (checkpointer: %s)", (isStored) => {
  // With a store, a child needs an app.
  const kinds = Object.entries(calls).filter(([kind]) => !isStored || kind !== "child");
  test.each(kinds)("a %s keeps its own run's rule and user", async (_kind, call) => {
    const run = (ada: object, bo: object) =>
      runInOtherContext(call, ada, bo, isStored ? { checkpointer: new MemorySaver({ region }) } : {});
    expect(await run({ user: "ada" }, { user: "bo", residency: "eu" })).toEqual(["bo", "eu"]);
    expect(await run({}, { user: "bo", residency: "eu" })).toEqual(["bo", "eu"]);
    expect(await run({ user: "ada", residency: "eu" }, {})).toEqual(["nobody", "anywhere"]);
  });
});

test("behind a shared queue, a task does not fill the other tenant's cache", async () => {
  const cache = new InMemoryCache();
  let reads = 0;
  const read = (ctx: NodeRunContext) => () => ctx.task({ name: "read", cachePolicy: {} }, () => ++reads);
  const readAs = (tenant: string) => runInOtherContext(read, { tenant: "acme" }, { tenant }, { cache });
  expect([await readAs("globex"), await readAs("acme"), await readAs("globex")]).toEqual([1, 2, 1]);
});

test("behind a shared queue, a memory is embedded under its own run's rule", async () => {
  const seen: unknown[] = [];
  const embed = async () => [[seen.push(await describeRun())]];
  const put = (ctx: NodeRunContext) => () => ctx.store.withIndex({ embed, region }).put(["notes"], "1", { text: "Hi" });
  await runInOtherContext(put, {}, { user: "bo", residency: "eu" }, { checkpointer: new MemorySaver({ region }) });
  expect(seen).toEqual([["bo", "eu"]]);
});

test("a task that its own run starts through outsideRun stays outside", async () => {
  const graph = entrypoint({ name: "main", region }, (_: unknown, ctx) =>
    outsideRun(() => Promise.resolve().then(calls.task!(ctx))),
  );
  expect(await graph.invoke({}, { user: "bo", residency: "eu" })).toEqual(["nobody", "anywhere"]);
});

test("the reducer of a stored run does not see the node that started that run", async () => {
  const seenThread = Annotation<string>({ reducer: () => currentContextOrNone()?.threadId ?? "none", default: String });
  const stored = new StateGraph({ seenThread })
    .addNode("write", () => ({ seenThread: "" }))
    .addEdge(START, "write")
    .compile({ checkpointer: new MemorySaver() });
  const outer = entrypoint("outer", () => stored.invoke({}, { threadId: "inner" }));
  expect(await outer.invoke({})).toEqual({ seenThread: "none" });
});
