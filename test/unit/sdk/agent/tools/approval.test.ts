import { expect, test } from "vitest";
import { z } from "zod";
import {
  type ApprovalRequest,
  Command,
  createReactAgent,
  MemorySaver,
  type Tool,
  tool,
} from "../../../../../src/mod.ts";
import { errorWith, type Mention } from "../../../../support/error-matchers.ts";
import { lastToolResults, scripted, toolCallPart } from "../model-helpers.ts";

const userInput = { messages: { role: "user", content: "go" } } as const;
const thread = { threadId: "t" };

/** Sets up an agent that makes `calls`. Each `graph()` builds a new instance on the same store. */
function setUp(tools: readonly Tool[], ...calls: Parameters<typeof toolCallPart>[]) {
  const saver = new MemorySaver();
  const llm = scripted([calls.map((call) => toolCallPart(...call)), "done"]);
  const graph = () => createReactAgent({ name: "a", llm, tools, checkpointer: saver });
  const toolOutputs = () => lastToolResults(llm.calls.at(-1)!.prompt).map(({ output }) => output);
  return { graph, toolOutputs, saver };
}

function createPayTool(approval: Parameters<typeof tool<{ sum: number }>>[0]["approval"], ran: unknown[]): Tool {
  return tool({
    name: "pay",
    description: "Pays",
    input: z.object({ sum: z.number().max(100) }),
    ...(approval === undefined ? {} : { approval }),
    execute: ({ sum }) => {
      ran.push(sum);
      return `paid ${sum}`;
    },
  });
}

test("requests approval with the model's input and runs the tool once approved", async () => {
  const ran: unknown[] = [];
  const { graph, toolOutputs } = setUp([createPayTool(true, ran)], ["c1", "pay", { sum: 5 }]);
  const { __interrupt__: interrupts } = await graph().invoke(userInput, thread);
  const request: ApprovalRequest = { type: "approval", tool: "pay", input: { sum: 5 }, toolCallId: "c1" };
  expect(interrupts).toMatchObject([{ value: request }]);
  expect(ran).toEqual([]);
  await graph().invoke(new Command({ resume: true }), thread);
  expect(ran).toEqual([5]);
  expect(toolOutputs()).toEqual([{ type: "text", value: "paid 5" }]);
});

test("reports a denial and its reason to the model without running the tool", async () => {
  const ran: unknown[] = [];
  for (const [answer, reason] of [
    [false, expect.stringMatching(/\w/)],
    [{ approved: false }, expect.stringMatching(/\w/)],
    [{ approved: false, reason: "too much" }, "too much"],
  ] as const) {
    const { graph, toolOutputs } = setUp([createPayTool(true, ran)], ["c1", "pay", { sum: 5 }]);
    await graph().invoke(userInput, thread);
    await graph().invoke(new Command({ resume: answer }), thread);
    expect(toolOutputs()).toEqual([{ type: "execution-denied", reason }]);
  }
  expect(ran).toEqual([]);
});

test("runs the tool with the approver's edited input and reports the edit to the model", async () => {
  const ran: unknown[] = [];
  const { graph, toolOutputs } = setUp([createPayTool(true, ran)], ["c1", "pay", { sum: 50 }]);
  await graph().invoke(userInput, thread);
  await graph().invoke(new Command({ resume: { approved: true, input: { sum: 7 } } }), thread);
  expect(ran).toEqual([7]);
  expect(toolOutputs()).toEqual([{ type: "json", value: { editedInput: { sum: 7 }, result: "paid 7" } }]);
});

test("rejects an invalid decision or edited input and keeps the approval pending", async () => {
  const ran: unknown[] = [];
  const { graph } = setUp([createPayTool(true, ran)], ["c1", "pay", { sum: 5 }]);
  await graph().invoke(userInput, thread);
  const expectInvalid = async (resume: unknown, ...mentions: Mention[]) =>
    await expect(graph().invoke(new Command({ resume }), thread)).rejects.toThrow(
      errorWith("InvalidArgument", {}, ...mentions),
    );
  await expectInvalid("yes", "true", "false", "approved");
  await expectInvalid({ approved: "yes" }, "approved:");
  await expectInvalid({ approved: false, reason: 1 }, "reason:");
  await expectInvalid({ approved: true, args: { sum: 1 } }, "args:", "approved", "reason", "input");
  await expectInvalid({ approved: true, input: { sum: 1_000 } }, "input.sum:");
  expect(ran).toEqual([]);
  await graph().invoke(new Command({ resume: true }), thread);
  expect(ran).toHaveLength(1);
});

test("evaluates an approval function once per call", async () => {
  const ran: unknown[] = [];
  const decided: number[] = [];
  const pay = createPayTool(async ({ sum }) => {
    decided.push(sum);
    return sum > 10;
  }, ran);
  const calls: Parameters<typeof toolCallPart>[] = [
    ["c1", "pay", { sum: 5 }],
    ["c2", "pay", { sum: 50 }],
    ["c3", "pay", { sum: 60 }],
  ];
  const { graph, toolOutputs } = setUp([pay], ...calls);
  const { __interrupt__: interrupts } = await graph().invoke(userInput, thread);
  expect(interrupts!.map(({ value }) => (value as ApprovalRequest).toolCallId)).toEqual(["c2", "c3"]);
  expect(ran).toEqual([5]);
  // Decisions are matched by interrupt ID, not by order.
  const ids = interrupts!.map(({ id }) => id);
  const resume = { [ids[1]!]: false, [ids[0]!]: true };
  await graph().invoke(new Command({ resume }), thread);
  expect(ran).toEqual([5, 50]);
  expect(decided.sort()).toEqual([5, 50, 60]);
  expect(toolOutputs()).toMatchObject([{ value: "paid 5" }, { value: "paid 50" }, { type: "execution-denied" }]);
});

test("reports invalid input to the model without requesting approval", async () => {
  const { graph, toolOutputs } = setUp([createPayTool(true, [])], ["c1", "pay", { sum: 1_000 }]);
  expect(await graph().invoke(userInput, thread)).not.toHaveProperty("__interrupt__");
  expect(toolOutputs()).toMatchObject([{ type: "error-text", value: expect.stringMatching(/^input\.sum: /) }]);
});

test("keeps the result of a finished sibling call if a new message arrives instead of a decision", async () => {
  const manualResult = (toolCallId: string) =>
    ({ type: "tool-result", toolCallId, toolName: "pay", output: { type: "text", value: "given" } }) as const;
  const cases = [
    [userInput.messages, { type: "error-text" }],
    // A result supplied by the caller must not duplicate one that already exists.
    [{ role: "tool", content: [manualResult("c1"), manualResult("c2")] }, { value: "given" }],
  ] as const;
  for (const [messages, pendingOutput] of cases) {
    const ran: unknown[] = [];
    const llm = scripted([[toolCallPart("c1", "pay", { sum: 50 }), toolCallPart("c2", "pay", { sum: 5 })], "done"]);
    const tools = [createPayTool(({ sum }) => sum > 10, ran)];
    const agent = createReactAgent({ name: "a", llm, tools, checkpointer: new MemorySaver() });
    await agent.invoke(userInput, thread);
    const end = await agent.invoke({ messages: messages as never }, thread);
    expect(ran).toEqual([5]);
    expect(llm.calls[1]!.prompt[2]!.content).toMatchObject([
      { toolCallId: "c2", output: { value: "paid 5" } },
      { toolCallId: "c1", output: pendingOutput },
    ]);
    expect(end.usage.calls).toBe(1);
  }
});
