import { Annotation, START, StateGraph } from "@langchain/langgraph";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { expect, it, onTestFinished } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { Annotation as NativeAnnotation, StateGraph as NativeGraph } from "../../../src/mod.ts";
import { createResearchTeam } from "../../support/agents/research-team.ts";
import { until } from "../../support/wait.ts";
import { answersIn } from "../scenarios/stock-clients.ts";
import { startCluster, userInput, type Wire } from "./test-cluster.ts";

async function setUp() {
  const team = createResearchTeam();
  const cluster = await startCluster([team.createLead({ runAs: "child" }).graph, team.researcher.graph]);
  onTestFinished(() => cluster.close());
  const { threads, runs } = cluster.replica().client();
  return { ...team, cluster, threads, runs, id: (await threads.create()).thread_id };
}

it("queues messages behind a sub-agent by default", async () => {
  const { cluster, threads, runs, id, finishSearches } = await setUp();
  let last = "";
  for (const text of ["research tea", "one", "two"]) {
    last = (await runs.create(id, "lead", { input: userInput(text) })).run_id;
    const isPaused = async () =>
      (await cluster.saver.listRuns({ threadId: id, statuses: ["interrupted"], limit: 1 }))[0];
    await until(isPaused, { what: "the first run to pause" });
  }
  finishSearches();
  await runs.join(id, last);
  expect(answersIn((await threads.getState<Wire>(id)).values.messages)).toEqual([
    "",
    "Re: facts on tea",
    "Re: one",
    "Re: two",
  ]);
});

it("lists only the approval after an invalid answer, and lets a message replace it", async () => {
  const { runs, id } = await setUp();
  await runs.wait(id, "lead", { input: userInput("research paid") });
  const again = await runs.wait(id, "lead", { command: { resume: { approved: true, input: { topic: 5 } } } });
  expect(again).toMatchObject({ __interrupt__: [{ value: { type: "approval" } }] });
  const { messages }: Wire = await runs.wait(id, "lead", { input: userInput("never mind") });
  expect(answersIn(messages).at(-1)).toBe("Re: never mind");
});

it("gives a hosted child the authenticated user_id", async () => {
  const child = new StateGraph(Annotation.Root({ user: Annotation<unknown> }))
    .addNode("read", (_, { configurable }) => ({ user: configurable?.user_id }))
    .addEdge(START, "read");
  const parent = new NativeGraph({ user: NativeAnnotation<string>() })
    .addNode("call", (_, ctx) => ctx.runChild<{ user: string }>("child", { user: "" }))
    .addEdge(START, "call")
    .compile({ name: "parent" });
  const cluster = await startCluster([parent, fromLangGraph(child, { name: "child" })]);
  onTestFinished(() => cluster.close());
  const { runs } = cluster
    .replica({ auth: new Auth().authenticate(() => ({ identity: "mia", permissions: [] })) })
    .client();
  expect(await runs.wait(null, "parent", { input: {} })).toEqual({ user: "mia" });
});
