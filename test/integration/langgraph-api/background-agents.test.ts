import { expect, it, onTestFinished } from "vitest";
import { createResearchTeam } from "../../support/agents/research-team.ts";
import { until } from "../../support/wait.ts";
import { answersIn, graphName, openStreamController, threadId } from "../scenarios/stock-clients.ts";
import { startCluster, userInput, type Wire } from "./test-cluster.ts";

it("shows a background agent's approval and result in an open page, and does not list its thread", async () => {
  const { researcher, createLead, searches, finishSearches } = createResearchTeam();
  const cluster = await startCluster([
    createLead({ runAs: "background" }, { name: graphName }).graph,
    researcher.graph,
  ]);
  onTestFinished(() => cluster.close());
  const api = cluster.replica();
  const page = await openStreamController(api.fetch);
  const shown = () => page.rootStore.getSnapshot();

  await page.submit(userInput("research paid"));
  await until(() => shown().interrupts.length > 0, { what: "the approval request" });
  expect(shown().interrupts).toMatchObject([{ value: { type: "approval", tool: "search" } }]);
  const { threads, runs } = cluster.replica().client();
  expect((await runs.list(threadId)).map(({ status }) => status)).not.toContain("running");
  await page.respondAll({ [shown().interrupts[0].id]: true });
  await until(() => searches.length > 0 && !shown().isLoading, { what: "an idle page" });
  await page.submit(userInput("hello"));
  // A late copy of the previous run's end can resolve `submit` early.
  await until(() => answersIn(shown().messages).includes("Re: hello"), { what: "the reply" });
  finishSearches();
  await until(() => answersIn(shown().messages).at(-1) === "News: facts on paid" && !shown().isLoading, {
    what: "the result",
  });

  const { messages }: Wire = (await threads.getState(threadId)).values;
  expect(answersIn(messages)).toEqual(["", "On it.", "Re: hello", "News: facts on paid"]);
  expect(messages.at(-2).response_metadata.background_result).toMatchObject({
    toolName: "researcher",
    status: "succeeded",
  });
  expect((await threads.search()).map(({ thread_id }) => thread_id)).toEqual([threadId]);
});
