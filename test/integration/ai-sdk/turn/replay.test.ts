/** What a turn's replay does if its body, its prompts or its tools have changed. */
import * as ai from "ai";
import { describe, expect, it, vi } from "vitest";
import { z } from "zod";
import { createUIMessageStream, generateText, streamText, ToolLoopAgent } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { armedFault, chunksOf, startCluster, summarize } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);
expectWarnings("replay-arguments-changed", "Run failed");

const inputSchema = z.object({});
const stopWhen = ai.isStepCount(5);
const prompt = "Go";

/** `crash` loses the worker at its next write, once. */
function createCrash() {
  const fault = armedFault();
  const crash = {
    fault,
    hasHappened: false,
    strike() {
      if (!crash.hasHappened) fault.arm();
      crash.hasHappened = true;
      return "struck";
    },
  };
  return crash;
}

describe("calls without an id", () => {
  /** Asks the first list, loses the worker, and asks the second. Each answer repeats its question. */
  async function replay(before: string[], after: string[]): Promise<[answers: unknown, requests: number]> {
    const crash = createCrash();
    const model = mockModel((_turn, request) => [say(String(request.prompt[0]!.content))]);
    const { answer } = await startCluster(async (_input, ctx) => {
      const answers: string[] = [];
      for (const instructions of crash.hasHappened ? after : before)
        answers.push((await generateText({ model, instructions, prompt })).text);
      await ctx.task("crash", crash.strike);
      return answers;
    }, crash.fault);
    return [await answer({}), model.requests.length];
  }

  it.each([
    ["hold the time", ["a 1", "b 2"], ["a 3", "b 4"], ["a 1", "b 2"], 2],
    ["have changed", ["a", "b"], ["x", "y"], ["a", "b"], 2],
    ["are skipped", ["a", "b 1"], ["b 2"], ["b 1"], 2],
    ["are reordered", ["a", "b"], ["b", "a", "c"], ["b", "a", "c"], 3],
    ["differ only in a number", ["a 1", "a 2"], ["a 2", "a 1", "a 3"], ["a 2", "a 1", "a 3"], 3],
    ["are equal", ["a", "a"], ["a", "a", "a"], ["a", "a", "a"], 3],
    ["are left over", ["a", "b"], ["x"], ["a"], 2],
  ])("get their stored answers if they %s", async (_how, before, after, answers, requests) => {
    expect(await replay(before, after)).toEqual([answers, requests]);
  });

  it.each([
    [["a 1"], ["x", "a 2"]],
    [
      ["a 1", "a 2"],
      ["a 0", "a 1", "a 2"],
    ],
  ])("fail the run if one is inserted: %j, then %j", async (before, after) => {
    await expect(replay(before, after)).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "replay-calls-swapped" }),
    );
  });
});

it.each<[string, (tool: Wire) => Wire, (tool: Wire) => Wire]>([
  ["is gone", (charge) => ({ tools: { charge } }), () => ({})],
  ["is dynamic and gone", (charge) => ({ tools: { charge: ai.dynamicTool(charge) } }), () => ({})],
  [
    "converts its output and is gone",
    (charge) => ({ tools: { charge: { ...charge, toModelOutput: () => ({ type: "text", value: "paid" }) } } }),
    () => ({}),
  ],
  [
    "decides on approval and is gone",
    (charge) => ({ tools: { charge: { ...charge, needsApproval: () => false } } }),
    () => ({}),
  ],
  [
    "is no longer active",
    (charge) => ({ tools: { charge } }),
    (charge) => ({ tools: { charge }, activeTools: ["wait"] }),
  ],
])("a finished call keeps its result if its tool %s", async (_how, before, after) => {
  const [crash, saved, execute] = [createCrash(), [] as string[], vi.fn(async () => "paid")];
  const model = mockModel([[call("c1", "charge")], [call("c2", "wait")], [say("Done")]]);
  const titles = mockModel([[say("Title")]]);
  const { answer } = await startCluster(async () => {
    const settings = (crash.hasHappened ? after : before)({ inputSchema, execute });
    const tools = { ...settings.tools, wait: { inputSchema, execute: async () => crash.strike() } };
    const result = streamText({ ...settings, model, prompt, tools, stopWhen });
    if (crash.hasHappened) void generateText({ model: titles, prompt });
    return result.toUIMessageStreamResponse({
      onEnd: ({ responseMessage }) => void saved.push(summarize(responseMessage)),
    });
  }, crash.fault);
  await chunksOf(answer({})).catch(() => undefined);
  await until(() => saved.length > 0, { what: "the answer" });
  expect([saved, execute.mock.calls.length]).toEqual([["paid | struck | Done"], 1]);
  const last = model.requests.at(-1);
  expect(last.prompt[2].content[0].output).toEqual({ type: "text", value: "paid" });
  expect([last.tools.map(({ name }: Wire) => name), titles.requests[0].tools]).toEqual([["wait"], undefined]);
});

it("an approved call keeps its result if its tool is gone", async () => {
  const [crash, execute] = [createCrash(), vi.fn(async () => "paid")];
  const model = mockModel((_turn, request) => [say(crash.strike() && JSON.stringify(request.prompt.at(-1)!.content))]);
  const messages: Wire[] = [
    { role: "user", content: prompt },
    {
      role: "assistant",
      content: [
        { type: "tool-call", toolCallId: "c1", toolName: "charge", input: {} },
        { type: "tool-approval-request", approvalId: "a1", toolCallId: "c1" },
      ],
    },
    { role: "tool", content: [{ type: "tool-approval-response", approvalId: "a1", approved: true }] },
  ];
  const { answer } = await startCluster(async () => {
    const tools: Wire = crash.hasHappened ? {} : { charge: { inputSchema, execute, needsApproval: true } };
    return (await generateText({ model, messages, tools })).text;
  }, crash.fault);
  expect([await answer({}), execute.mock.calls.length]).toEqual([expect.stringContaining('"paid"'), 1]);
});

describe("a body that throws", () => {
  it.each(["before its response", "in its UI stream"])("%s in a recovery is retried, and saves once", async (where) => {
    const [crash, saved] = [createCrash(), [] as string[]];
    let refusals = 1;
    const connect = async (place: string) => {
      if (place === where && crash.hasHappened && refusals-- > 0) throw new TypeError("fetch failed");
    };
    const model = mockModel([[call("c1", "wait")], [say("Done")]]);
    const { answer } = await startCluster(async () => {
      await connect("before its response");
      const execute = async ({ writer }: Wire) => {
        await connect("in its UI stream");
        const tools = { wait: { inputSchema, execute: async () => crash.strike() } };
        writer.merge(streamText({ model, prompt, tools, stopWhen }).toUIMessageStream());
      };
      const onEnd = ({ responseMessage }: Wire) => void saved.push(summarize(responseMessage));
      return ai.createUIMessageStreamResponse({ stream: createUIMessageStream({ execute, onEnd }) });
    }, crash.fault);
    await chunksOf(answer({})).catch(() => undefined);
    await until(() => saved.length > 0, { what: "the answer" });
    expect([saved, refusals, model.requests.length]).toEqual([["struck | Done"], -1, 2]);
  });

  it("after it has reached its stored calls is not retried", async () => {
    const crash = createCrash();
    const body = vi.fn(async (_input: unknown, ctx: Wire) => {
      await generateText({ model: mockModel([[say("Hi")]]), prompt });
      await ctx.task("crash", crash.strike);
      throw new Error("No such chat");
    });
    await expect((await startCluster(body, crash.fault)).answer({})).rejects.toThrow("No such chat");
    expect(body).toHaveBeenCalledTimes(2);
  });
});

it.each([
  [true, 1],
  [false, 2],
])(
  "with recordsInTools %s, nested and parallel sub-agents run their finished work %i time(s)",
  async (recordsInTools, times) => {
    const [crash, log, saved] = [createCrash(), [] as string[], [] as string[]];
    const agent = (name: string, tools: Record<string, () => unknown>) => {
      const steps = [...Object.keys(tools).map((tool) => [call(tool, tool)]), [say(name)]];
      const model = mockModel((turn) => {
        log.push(`${name} ${turn}`);
        return steps[turn]!;
      });
      const entries = Object.entries(tools).map(([tool, execute]) => [
        tool,
        { inputSchema, execute: async () => await execute() },
      ]);
      return new ToolLoopAgent({ model, tools: Object.fromEntries(entries) });
    };
    const body = () => {
      const execute = async ({ writer }: Wire) => {
        const search = () => {
          log.push("search");
          writer.write({ type: "data-source", data: "source" });
        };
        const inner = agent("inner", { search, wait: crash.strike });
        const research = async () => {
          await Promise.all(["a", "b"].map((name) => agent(name, {}).generate({ prompt: name })));
          return (
            await agent("middle", { delegate: async () => (await inner.stream({ prompt })).text }).generate({ prompt })
          ).text;
        };
        writer.merge((await agent("main", { research }).stream({ prompt })).toUIMessageStream());
      };
      const onEnd = ({ responseMessage }: Wire) => void saved.push(summarize(responseMessage));
      return ai.createUIMessageStreamResponse({ stream: createUIMessageStream({ execute, onEnd }) });
    };
    const { answer } = await startCluster(body, crash.fault, { recordsInTools });
    await chunksOf(answer({})).catch(() => undefined);
    await until(() => saved.length > 0, { what: "the answer" });
    const count = (line: string) => log.filter((each) => each === line).length;
    expect(["a 0", "b 0", "middle 0", "inner 0", "inner 1", "search"].map(count)).toEqual(Array(6).fill(times));
    expect(saved.map((text) => text.split(" | ").sort())).toEqual([["main", "middle", "source"]]);
  },
);
