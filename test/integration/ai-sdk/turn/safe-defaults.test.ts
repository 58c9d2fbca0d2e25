/** What a turn guarantees without an option: equal requests are paid once, sub-agents keep to the budget, and the answer is saved. */
import * as ai from "ai";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { generateText, streamText, ToolLoopAgent } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { armedFault, chunksOf, startApp, startCluster, summarize } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);
expectWarnings("Run failed");

const prompt = "Hello";
const inputSchema = z.object({});

describe("simultaneous turns on a busy thread", () => {
  async function startBusyThread() {
    const gate = Promise.withResolvers<void>();
    onTestFinished(() => gate.resolve());
    const executed: string[] = [];
    const { answer, app } = await startApp(async ({ text }: Wire, context) => {
      await context.task("work", () => {
        executed.push(text);
        return gate.promise;
      });
      return text;
    });
    const ask = (input: object, user = "ada") => answer(input, { threadId: "chat", user });
    const first = ask({ text: "first" }, "zoe");
    await until(() => executed.length === 1, { what: "the first turn" });
    const countQueued = async () => (await app.runs.list({ statuses: ["queued"] })).runs.length;
    return { answer, ask, first, executed, countQueued, open: gate.resolve };
  }

  it.each([
    ["share a run if they are equal", { text: "a", n: 1 }, "ada", 1],
    ["share a run if only their keys' order differs", { n: 1, text: "a" }, "ada", 1],
    ["stay apart if their inputs differ", { text: "a", n: 2 }, "ada", 2],
    ["stay apart if their users differ", { text: "a", n: 1 }, "bob", 2],
  ])("%s", async (_what, input, user, runs) => {
    const { ask, executed, countQueued, open } = await startBusyThread();
    const answers = Promise.all([ask({ text: "a", n: 1 }), ask(input, user)]);
    await expect.poll(countQueued).toBe(runs);
    open();
    expect(await answers).toEqual(["a", "a"]);
    expect(executed).toHaveLength(1 + runs);
  });

  it("do not join an equal turn that was stopped", async () => {
    const { answer, ask, countQueued, open } = await startBusyThread();
    const stopped = ask({ text: "a" }).catch(() => "stopped");
    await expect.poll(countQueued).toBe(1);
    await answer.stop("chat", { user: "ada" });
    expect(await stopped).toBe("stopped");
    const again = ask({ text: "a" });
    await expect.poll(countQueued).toBe(1);
    open();
    expect(await again).toBe("a");
  });
});

describe.each([true, false])("with recordsInTools %s, a sub-agent", (recordsInTools) => {
  const stopWhen = ai.isStepCount(10);
  const subAgents: Record<string, (settings: Wire) => PromiseLike<unknown>> = {
    generateText: (settings) => generateText({ ...settings, prompt }),
    streamText: (settings) => streamText({ ...settings, prompt, onError() {} }).consumeStream(),
    ToolLoopAgent: (settings) => new ToolLoopAgent(settings).generate({ prompt }),
    "a model from prepareStep": ({ model, ...settings }) =>
      generateText({ ...settings, prompt, model: mockModel([]), prepareStep: () => ({ model }) }),
  };

  /** Each request spends 5 tokens. The sub-agent would make 10. */
  function define(run: (settings: Wire) => PromiseLike<unknown>, onStep = () => {}) {
    const main = mockModel([[call("c", "delegate")], [say("Done")]]);
    const sub = mockModel((step) => [call(`s${step}`, "look")]);
    const look = { inputSchema, execute: async () => String(onStep()) };
    const delegate = { inputSchema, execute: async () => String(await run({ model: sub, stopWhen, tools: { look } })) };
    const body = async () => (await generateText({ model: main, prompt, stopWhen, tools: { delegate } })).text;
    return { body, requests: () => main.requests.length + sub.requests.length };
  }

  it.each(Object.keys(subAgents))("stops at the turn's or the run's budget in %s", async (kind) => {
    for (const [own, given] of [
      [{ budget: { tokens: 15 } }, {}],
      [{}, { budget: { tokens: 15 } }],
    ]) {
      const { body, requests } = define(subAgents[kind]!);
      const { answer } = await startApp(body, { recordsInTools, ...own });
      await expect(answer({}, given)).rejects.toMatchObject({ code: "BudgetExceeded" });
      expect(requests()).toBe(3);
    }
  });

  it("finishes within a budget that suffices", async () => {
    const { body, requests } = define(subAgents.streamText!);
    const { answer } = await startApp(body, { recordsInTools, budget: { tokens: 60 } });
    expect([await answer({}), requests()]).toEqual(["Done", 12]);
  });

  it("keeps the stored usage after a crash", async () => {
    const fault = armedFault();
    let steps = 0;
    const { body, requests } = define(subAgents.generateText!, () => void (++steps === 10 && fault.arm()));
    const { answer } = await startCluster(body, fault, { recordsInTools, budget: { tokens: 55 } });
    await expect(answer({})).rejects.toMatchObject({ code: "BudgetExceeded" });
    // Without `recordsInTools`, the crash loses the tool's usage together with its result.
    expect(requests()).toBeLessThanOrEqual(recordsInTools ? 11 : 21);
  });
});

describe("an onEnd that throws", () => {
  it.each(["stream", "call"])("is repeated after a transient error, as an option of the %s", async (owner) => {
    const model = mockModel([[say("Hi")]]);
    let saves = 0;
    const onEnd = () => {
      if (++saves === 1) throw new Error("The database is restarting.");
    };
    const { answer, app } = await startApp(() =>
      streamText({ model, prompt, ...(owner === "call" && { onEnd }) }).toUIMessageStreamResponse(
        owner === "stream" ? { onEnd } : {},
      ),
    );
    const chunks = await chunksOf(answer({}, { runId: "turn" }));
    expect(chunks.map(({ type }) => type)).not.toContain("error");
    expect([(await app.runs.wait("turn")).run.status, saves, model.requests.length]).toEqual(["succeeded", 2, 1]);
  });

  const savers: Record<string, (model: Wire, onEnd: (event: Wire) => void) => unknown> = {
    "a UI stream": (model, onEnd) => streamText({ model, prompt }).toUIMessageStreamResponse({ onEnd }),
    streamText: (model, onEnd) => streamText({ model, prompt, onEnd }).toUIMessageStreamResponse(),
    "streamText as onFinish": (model, onFinish) => streamText({ model, prompt, onFinish }).toTextStreamResponse(),
    generateText: async (model, onEnd) => (await generateText({ model, prompt, onEnd })).text,
    "a generateText whose errors are caught": (model, onEnd) =>
      generateText({ model, prompt, onEnd }).then(({ text }) => text, String),
    "an agent": async (model, onEnd) =>
      (await new ToolLoopAgent({ model, onEnd }).stream({ prompt })).toUIMessageStreamResponse(),
    "an agent's call": async (model, onEnd) => (await new ToolLoopAgent({ model }).generate({ prompt, onEnd })).text,
  };

  it.each(Object.keys(savers))("of %s fails the run for good, and a retry saves the same answer", async (owner) => {
    const model = mockModel([[say("Hi")]]);
    const saved: string[] = [];
    let isFixed = false;
    const onEnd = ({ responseMessage, text }: Wire) => {
      if (!isFixed) throw new TypeError("saveMessage is not a function");
      saved.push(text ?? summarize(responseMessage));
    };
    const { answer, app } = await startApp(() => savers[owner]!(model, onEnd));
    await answer({}, { runId: "turn" })
      .then((response) => response.text())
      .catch(() => undefined);
    const failed = await app.runs.wait("turn");
    expect([failed.run.status, JSON.stringify(failed)]).toEqual(["failed", expect.stringContaining("saveMessage is")]);
    isFixed = true;
    const { run } = await app.runs.wait((await app.runs.retry("turn")).runId);
    expect([run.status, saved, model.requests.length]).toEqual(["succeeded", ["Hi"], 1]);
  });

  it("of a telemetry integration does not fail the run", async () => {
    const onEnd = vi.fn(() => Promise.reject(new TypeError("The exporter is broken.")));
    const settings = { model: mockModel([[say("Hi")]]), prompt, telemetry: { integrations: [{ onEnd }] } };
    const { answer } = await startApp(async () => (await generateText(settings)).text);
    expect([await answer({}), onEnd.mock.calls.length]).toEqual(["Hi", 1]);
  });
});
