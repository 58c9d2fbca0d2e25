import { describe, expect, it } from "vitest";
import { z } from "zod";
import {
  Agent,
  type AgentToolOptions,
  Command,
  createReactAgent,
  createSupervisor,
  entrypoint,
  MemorySaver,
  tool,
} from "../../../../../src/mod.ts";
import { textOf } from "../../../../../src/sdk/agent/messages.ts";
import { chatHandler } from "../../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { createResearchTeam } from "../../../../support/agents/research-team.ts";
import { errorWith, invalidField } from "../../../../support/error-matchers.ts";
import { inApp } from "../../../../support/in-app.ts";
import { until } from "../../../../support/wait.ts";
import { api, TestChat } from "../../ai-sdk/test-chat.ts";

const thread = { threadId: "c1" };

async function setUp(delegation: AgentToolOptions) {
  const team = createResearchTeam();
  const saver = new MemorySaver();
  const { lead } = (await inApp({ lead: team.createLead(delegation), researcher: team.researcher }, saver)).graphs;
  const state = async () => (await lead.getState(thread))!;
  const results = async () => (await state()).values.messages.filter(({ backgroundResult }) => backgroundResult);
  const runs = () => saver.listRuns({ limit: 100 });
  /** Waits until this many follow-up runs have ended. */
  const followUps = (count: number) =>
    until(
      async () =>
        (await runs()).filter(({ spec, state }) => /~follow-up\d+$/.test(spec.runId) && state.outcome).length >= count,
      { what: `${count} follow-ups` },
    );
  const childEnded = () =>
    until(async () => (await runs()).some(({ spec, state }) => spec.parent && state.status === "succeeded"), {
      what: "the child",
    });
  return { ...team, saver, lead, state, results, followUps, childEnded };
}

describe("a sub-agent as a child run", () => {
  it("runs on a thread of its own, and counts towards the caller's usage", async () => {
    const { lead, searches, finishSearches } = await setUp({ runAs: "child" });
    finishSearches();
    const { text, usage } = await lead.invoke("research tea tea", thread);
    expect([text, usage.calls, usage.inputTokens]).toEqual(["Re: facts on tea", 6, 600]);
    expect(new Set([thread, ...searches].map(({ threadId }) => threadId)).size).toBe(3);
  });

  it("reports a failure to the model, with the usage before it", async () => {
    const { lead, finishSearches } = await setUp({ runAs: "child" });
    finishSearches();
    const { text, usage } = await lead.invoke("research broken", thread);
    expect([text, usage.calls]).toEqual([expect.stringContaining("The archive is closed."), 3]);
  });

  it.each([{ budget: { tokens: 250 } }, { chainLimits: { budget: { tokens: 250 } } }])(
    "gets what is left of %j",
    async (limit) => {
      const { lead, finishSearches } = await setUp({ runAs: "child" });
      finishSearches();
      await expect(lead.invoke("research tea", { ...thread, ...limit })).rejects.toEqual(
        errorWith("BudgetExceeded", { used: 110, allowed: 140 }),
      );
    },
  );

  it("reports its own exhausted budget to the model, but not the caller's", async () => {
    const { lead, finishSearches } = await setUp({ runAs: "child", child: { budget: { tokens: 150 } } });
    finishSearches();
    expect((await lead.invoke("research tea", thread)).text).toContain("budget.tokens of 150 is exhausted");
    await expect(lead.invoke("research tea", { threadId: "c2", budget: { tokens: 250 } })).rejects.toThrow(
      "parent's budget.tokens",
    );
  });

  it("gets the budget that an approval sets", async () => {
    const { lead, finishSearches } = await setUp({ runAs: "child" });
    finishSearches();
    await lead.invoke("research paid", { ...thread, budget: { tokens: 250 } });
    const { text } = await lead.invoke(new Command({ resume: true }), { ...thread, budget: { tokens: 10_000 } });
    expect(text).toBe("Re: facts on paid");
  });

  it("has its limits checked when the tool is built", () => {
    expect(() => createResearchTeam().createLead({ runAs: "child", child: { timeout: -1 } })).toThrow("child.timeout");
  });

  it("ends at the tool's timeout", async () => {
    const { lead } = await setUp({ runAs: "child", timeoutMs: 50 });
    expect((await lead.invoke("research tea", thread)).text).toMatch(/deadline|time|did not finish within 50 ms/i);
  });

  it("runs again under the tool's retry policy", async () => {
    const retryPolicy = { maxAttempts: 2, initialInterval: 1, jitter: false, retryOn: () => true };
    const { lead, searches, finishSearches } = await setUp({ runAs: "child", retryPolicy });
    finishSearches();
    expect((await lead.invoke("research broken", thread)).text).toContain("The archive is closed.");
    expect(searches).toHaveLength(2);
  });

  it("asks for approval through the caller", async () => {
    const { lead, searches, finishSearches } = await setUp({ runAs: "child" });
    finishSearches();
    expect((await lead.invoke("research paid", thread)).approvals).toMatchObject([{ tool: "search" }]);
    expect((await lead.invoke(new Command({ resume: false }), thread)).text).toBe("Re: denied");
    expect(searches).toEqual([]);
  });

  it("is cancelled when a chat message replaces its approval request", async () => {
    const { lead, saver } = await setUp({ runAs: "child" });
    const chat = await TestChat.load(chatHandler(lead, { authorize: () => true }));
    await chat.sendMessage({ text: "research paid" });
    await chat.sendMessage({ text: "never mind" });
    expect(chat.transcript.at(-1)).toBe("Re: never mind");
    const cancelled = () => saver.listRuns({ statuses: ["cancelled"], limit: 10 });
    await until(async () => (await cancelled()).some(({ spec }) => spec.graph.name === "researcher"), {
      what: "the child's cancellation",
    });
  });

  it("counts a child once, even if a graph inside the tool awaits it twice", async () => {
    const { researcher, leadModel, finishSearches } = createResearchTeam();
    finishSearches();
    const inner = entrypoint("inner", async (content: string, ctx) => {
      const child = await ctx.startChild(researcher.graph, { messages: [{ role: "user", content }] });
      await Promise.all([ctx.waitForChild(child), ctx.waitForChild(child)]);
    });
    const ask = tool({
      name: "ask",
      description: "Asks.",
      input: z.object({}),
      execute: (_, ctx) => ctx.invoke(inner, "tea"),
    });
    const lead = Agent.builder("lead").llm(leadModel("ask")).tools([ask]).build();
    expect((await lead.invoke("research tea")).usage.calls).toBe(4);
  });
});

describe("a sub-agent in the background", () => {
  it("lets the conversation go on, and then adds each result once", async () => {
    const { lead, finishSearches, followUps, results, state } = await setUp({ runAs: "background" });
    expect((await lead.invoke("research tea broken", thread)).text).toBe("On it.");
    expect((await lead.invoke("hello", thread)).text).toBe("Re: hello");
    finishSearches();
    await followUps(2);
    const answers = (await state()).values.messages.slice(7).filter(({ role }) => role === "assistant");
    expect(new Set(answers.map((answer) => textOf(answer).split(":")[0]))).toEqual(new Set(["News"]));
    expect((await lead.invoke("bye", thread)).text).toBe("Re: bye");
    expect((await results()).map(({ backgroundResult }) => backgroundResult!.status).sort()).toEqual([
      "failed",
      "succeeded",
    ]);
  });

  it("waits for the turn in progress, and counts its usage in the run that delivers it", async () => {
    const { lead, finishSearches, finishSlowReply, childEnded, followUps, state } = await setUp({
      runAs: "background",
    });
    await lead.invoke("research tea", thread);
    const slow = lead.invoke("slow", thread);
    await until(async () => textOf((await state()).values.messages.at(-1)) === "slow", { what: "the slow turn" });
    finishSearches();
    await childEnded();
    finishSlowReply();
    expect((await slow).text).toBe("Re: slow");
    await followUps(1);
    const { messages, usage } = (await state()).values;
    expect([textOf(messages.at(-1)), usage.calls]).toEqual(["News: facts on tea", 3]);
  });

  it("asks again after a message has replaced its question, and returns to the background once answered", async () => {
    const { lead, finishSearches, followUps, results, state } = await setUp({ runAs: "background" });
    await lead.invoke("research paid", thread);
    await until(async () => (await state()).approvals.length > 0, { what: "the question" });
    expect(await lead.invoke("hello", thread)).toMatchObject({ text: "Re: hello", approvals: [{ tool: "search" }] });
    expect((await lead.invoke(new Command({ resume: true }), thread)).__interrupt__).toBeUndefined();
    finishSearches();
    await followUps(2);
    expect((await results()).map(textOf)).toEqual([expect.stringContaining('"facts on paid"')]);
  });

  it.each(["interrupt", "steer"] as const)(
    "survives a stop and a regeneration in a chat with whenBusy: %s",
    async (whenBusy) => {
      const { lead, finishSearches, followUps, results, state } = await setUp({ runAs: "background" });
      const handler = chatHandler(lead, { authorize: () => true, whenBusy });
      const chat = await TestChat.load(handler);
      await chat.sendMessage({ text: "research tea" });
      const slow = chat.sendMessage({ text: "slow" });
      await until(async () => textOf((await state()).values.messages.at(-1)) === "slow", { what: "the slow turn" });
      await handler(new Request(`${api}/c1/stop`, { method: "POST" }));
      await slow;
      await chat.sendMessage({ text: "hello" });
      finishSearches();
      await followUps(1);
      expect((await TestChat.load(handler)).transcript.slice(-2)).toEqual(["hello", "Re: hello | News: facts on tea"]);
      await chat.regenerate();
      expect(chat.transcript.slice(-2)).toEqual(["hello", "News: facts on tea"]);
      expect(await results()).toHaveLength(1);
    },
  );

  it("is approved in the chat", async () => {
    const { lead, searches, finishSearches, followUps, state } = await setUp({ runAs: "background" });
    const handler = chatHandler(lead, { authorize: () => true });
    await (await TestChat.load(handler)).sendMessage({ text: "research paid" });
    await until(async () => (await state()).approvals.length > 0, { what: "the question" });
    const chat = await TestChat.load(handler, { reconnects: true });
    await chat.decide(true);
    await until(() => searches.length > 0 && chat.status === "ready", { what: "an idle chat" });
    expect(chat.transcript[1]).toMatch(/On it\. \| tool-search: Approval sent/);
    finishSearches();
    await followUps(2);
    expect((await TestChat.load(handler)).transcript[1]).toMatch(/On it\. \| News: facts on paid$/);
  });

  it("tells a copy of the conversation that no result will come", async () => {
    const { lead } = await setUp({ runAs: "background" });
    const { messages } = await lead.invoke("research tea", thread);
    const copy = await lead.invoke({ messages }, { threadId: "copy" });
    expect(copy.messages.at(-2)?.backgroundResult?.status).toBe("failed");
  });

  it.each([undefined, "subgraph", "child"] as const)(
    "is awaited by an agent without later turns: %s",
    async (runAs) => {
      const { createLead, researcher, finishSearches } = createResearchTeam();
      finishSearches();
      const lead = createLead({ runAs: "background" });
      const llm = scriptedModel([toolCall("lead", { task: "research tea" }), "Done."]);
      const outer =
        runAs &&
        Agent.builder("outer")
          .llm(llm)
          .tools([lead.asTool({ runAs })])
          .build();
      const app = outer && (await inApp({ outer, lead, researcher }));
      const { messages } = await (app ? app.graphs.outer.invoke("Go.", thread) : lead.invoke("research tea"));
      expect(JSON.stringify(messages)).toContain("Re: facts on tea");
    },
  );

  it("limits the tasks that follow one user message", async () => {
    const calls = (length: number) => Array.from({ length }, () => toolCall("researcher", { task: "tea" }));
    const options = { llm: scriptedModel([calls(50), calls(1), "Done."]) };
    const { createLead, researcher } = createResearchTeam();
    const lead = createLead({ runAs: "background", child: { concurrency: 1 } }, options);
    const { messages } = await (await inApp({ lead, researcher })).graphs.lead.invoke("Go.", thread);
    expect(messages.filter(({ backgroundTask }) => backgroundTask)).toHaveLength(50);
    expect(messages.at(-2)?.content).toMatchObject([{ output: { type: "error-text" } }]);
  });
});

describe("a supervisor", () => {
  it.each([
    [{}, "Re: facts on tea", false],
    [{ runAs: "subgraph" }, "Re: facts on tea", true],
    [{ runAs: "background" }, "News: facts on tea", false],
  ] as const)("applies its own runAs unless the agent has one: %j", async (own, answer, isSameThread) => {
    const { researcher, leadModel, searches, finishSearches } = createResearchTeam();
    finishSearches();
    const supervisor = createSupervisor({
      name: "team",
      llm: leadModel("transfer_to_researcher"),
      agents: [{ graph: researcher.graph, ...own }],
      runAs: "child",
      child: { priority: "low" },
    });
    const { team } = (await inApp({ team: supervisor, researcher })).graphs;
    await team.invoke({ messages: [{ role: "user", content: "research tea" }] }, thread);
    await until(async () => textOf((await team.getState(thread))!.values.messages.at(-1)) === answer, { what: answer });
    expect(searches.map(({ threadId }) => threadId === thread.threadId)).toEqual([isSameThread]);
  });
});

it("rejects invalid delegation options by name", () => {
  const { researcher } = createResearchTeam();
  const llm = scriptedModel(["Hi."]);
  expect(() => researcher.asTool({ runAs: "remote" as never })).toThrow(invalidField("asTool.runAs"));
  expect(() => researcher.asTool({ child: {} })).toThrow(invalidField("asTool.child"));
  expect(() => researcher.asTool({ runAs: "child", child: { id: "a" } as never })).toThrow(
    invalidField("asTool.child.id"),
  );
  const agents = [createReactAgent({ name: "stateful", llm, checkpointer: true })];
  expect(() => createSupervisor({ name: "team", llm, agents, runAs: "child" })).toThrow(
    invalidField("agents[0].runAs"),
  );
});
