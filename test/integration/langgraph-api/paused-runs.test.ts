/** What LangGraph's clients see of durable waits and approvals. */
import * as langgraph from "@langchain/langgraph";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { afterAll, beforeAll, expect, it } from "vitest";
import { z } from "zod";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { Annotation, createReactAgent, MemorySaver, START, StateGraph, tool } from "../../../src/mod.ts";
import { scriptedModel, toolCall } from "../../../src/testing/model/scripted-model.ts";
import { type Api, collect, isRunEnd, startCluster, subscribe, type TestCluster, userInput } from "./test-cluster.ts";

const napper = new StateGraph({ ms: Annotation<number>, out: Annotation<string> })
  .addNode("nap", async ({ ms }, ctx) => {
    await ctx.sleep(ms);
    await ctx.sleep(ms);
    return { out: "rested" };
  })
  .addEdge(START, "nap")
  .compile({ name: "napper" });

const asker = new langgraph.StateGraph(langgraph.Annotation.Root({ out: langgraph.Annotation<unknown[]> }))
  .addNode("ask", (_, { configurable: given = {} }) => ({
    out: [
      langgraph.interrupt("First?"),
      langgraph.interrupt("Second?"),
      given.account,
      given.note,
      given.langgraph_auth_user_id,
    ],
  }))
  .addEdge(langgraph.START, "ask")
  .compile();

const refund = tool({
  name: "refund",
  description: "Refunds.",
  input: z.object({}),
  approver: "staff",
  execute: () => "paid",
});
const shop = createReactAgent({ name: "shop", llm: scriptedModel([toolCall("refund"), "Done."]), tools: [refund] });

const auth = new Auth().authenticate(({ headers }) => {
  const identity = headers.get("user") ?? "ann";
  return { identity, permissions: identity === "sam" ? ["staff"] : [] };
});

let cluster: TestCluster;
let api: Api;
beforeAll(async () => {
  cluster = await startCluster([napper, fromLangGraph(asker, { name: "asker" }), shop]);
  api = cluster.replica({ auth });
});
afterAll(() => cluster.close());

const newThread = async () => (await api.client().threads.create()).thread_id;

it("shows a run that sleeps as one run in every protocol", async () => {
  const { runs } = api.client();
  const [threadId, input] = [await newThread(), { ms: 20, out: "" }];
  let ends = 0;
  const subscribed = collect(await subscribe(api, threadId), (event) => isRunEnd(event) && ++ends === 2);
  expect(await runs.wait(threadId, "napper", { input })).toEqual({ ms: 20, out: "rested" });
  const streamed = await collect(runs.stream(threadId, "napper", { input, streamMode: "values" }));
  expect(streamed.filter(({ event }) => event === "values").map(({ data }) => data.out)).toEqual(["", "rested"]);
  expect(await runs.list(threadId)).toMatchObject([
    { run_id: streamed[0].data.run_id, status: "success" },
    { status: "success" },
  ]);
  const events = await subscribed;
  expect(events.filter(isRunEnd).map(({ params }) => params.data.event)).toEqual(["completed", "completed"]);
  expect(events.at(-1).event_id).toContain(`${streamed[0].data.run_id}:`);
});

it("keeps an enqueued run pending while the run ahead sleeps", async () => {
  const { runs } = api.client();
  const threadId = await newThread();
  const first = await runs.create(threadId, "napper", { input: { ms: 3_600_000 } });
  await expect.poll(async () => (await cluster.saver.getRun(first.run_id))?.state.status).toBe("interrupted");
  const { run_id } = await runs.create(threadId, "napper", { input: { ms: 1 }, multitaskStrategy: "enqueue" });
  expect(await runs.list(threadId)).toMatchObject([{ run_id, status: "pending" }, { status: "running" }]);
  await runs.cancel(threadId, first.run_id);
  expect(await runs.join(threadId, run_id)).toEqual({ ms: 1, out: "rested" });
  expect(await runs.list(threadId)).toMatchObject([{ run_id, status: "success" }, { status: "interrupted" }]);
});

it("reports a sleeping run as running, and cancels it", async () => {
  const { runs, threads } = api.client();
  const threadId = await newThread();
  const { run_id } = await runs.create(threadId, "napper", { input: { ms: 3_600_000 } });
  await expect.poll(async () => (await cluster.saver.getRun(run_id))?.state.status).toBe("interrupted");
  expect(await runs.list(threadId, { status: "running" })).toMatchObject([{ run_id }]);
  expect(await threads.search({ ids: [threadId], status: "busy" })).toHaveLength(1);
  expect((await threads.get(threadId)).interrupts).toEqual({});
  await runs.cancelMany({ status: "running" });
  expect(await runs.list(threadId)).toMatchObject([{ run_id, status: "interrupted" }]);
});

it("resumes with the paused run's config and user, whoever answers", async () => {
  const [ann, sam] = [api.client(), api.client({ user: "sam" })];
  const { assistant_id } = await ann.assistants.create({
    graphId: "asker",
    config: { configurable: { account: "default" } },
  });
  const threadId = await newThread();
  await ann.runs.wait(threadId, assistant_id, { input: { out: [] }, config: { configurable: { account: "acme" } } });
  const answer = async () => {
    await sam.runs.wait(threadId, assistant_id, { command: { resume: 1 }, config: { configurable: { note: "ok" } } });
    return await sam.runs.wait(threadId, assistant_id, { command: { resume: 2 } });
  };
  expect(await answer()).toEqual({ out: [1, 2, "acme", "ok", "ann"] });
  await sam.runs.wait(threadId, assistant_id, { input: { out: [] } });
  expect(await answer()).toEqual({ out: [1, 2, "default", "ok", "sam"] });
});

it("keeps a hosted graph's config, and its second question from a duplicate answer", async () => {
  const graph = fromLangGraph(asker, { name: "asker", checkpointer: new MemorySaver() });
  const answer = (resume: number) => graph.invoke(new langgraph.Command({ resume }), { threadId: "t" });
  for await (const _ of graph.stream({ out: [] }, { threadId: "t", configurable: { account: "acme" } })) break;
  const results = await Promise.allSettled([answer(1), answer(1)]);
  expect(results.filter(({ status }) => status === "rejected")).toMatchObject([
    { reason: { details: { reason: "stale-answer" } } },
  ]);
  expect(await answer(2)).toMatchObject({ out: expect.arrayContaining([1, 2, "acme"]) });
});

it("continues a hosted graph with its config, but without the limit that stopped it", async () => {
  const counter = new langgraph.StateGraph(langgraph.Annotation.Root({ out: langgraph.Annotation<unknown[]> }))
    .addNode("add", ({ out }, { configurable }) => ({ out: [...out, configurable?.account ?? "none"] }))
    .addEdge(langgraph.START, "add")
    .addConditionalEdges("add", ({ out }) => (out.length < 6 ? "add" : langgraph.END));
  const graph = fromLangGraph(counter.compile(), { name: "counter", checkpointer: new MemorySaver() });
  const continueAs = async (user: string, input: unknown) => {
    const threadId = crypto.randomUUID();
    const config = { threadId, user: "ann", recursionLimit: 1, configurable: { account: "acme" } };
    await expect(graph.invoke({ out: [] }, config)).rejects.toThrow(/limit/i);
    return ((await graph.invoke(input, { threadId, user })) as { out: string[] }).out.at(-1);
  };
  const update = new langgraph.Command({ update: { out: [] } });
  expect(await continueAs("sam", null)).toBe("acme");
  expect(await continueAs("ann", update)).toBe("acme");
  expect(await continueAs("sam", update)).toBe("none");
});

it("accepts a staff approval only from a user with that permission", async () => {
  const { runs, threads } = api.client();
  const [threadId, command] = [await newThread(), { resume: true }];
  await runs.wait(threadId, "shop", { input: userInput("Refund") });
  const checkpointId = (await threads.getState(threadId)).checkpoint.checkpoint_id!;
  await expect(runs.wait(threadId, "shop", { command })).rejects.toMatchObject({ status: 403 });
  expect(JSON.stringify(await api.client({ user: "sam" }).runs.wait(threadId, "shop", { command }))).toContain("paid");
  const replayed = await runs.wait(threadId, "shop", { command, checkpointId, raiseError: false });
  expect(replayed).toMatchObject({ __error__: { error: "PermissionDenied" } });
});
