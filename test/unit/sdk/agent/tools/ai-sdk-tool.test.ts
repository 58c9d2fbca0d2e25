import { toolSearch } from "ai";
import { expect, test, vi } from "vitest";
import { z } from "zod";
import { Agent, Command, MemorySaver, tool } from "../../../../../src/mod.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { invalidField } from "../../../../support/error-matchers.ts";

const config = { threadId: "t" };
const inputSchema = z.object({ amount: z.number() });

function agentWith(options: object): Agent {
  return Agent.builder("shop")
    .llm(scriptedModel([toolCall("refund", { amount: 9 }), "Done"]))
    .tools({ refund: { inputSchema, execute: () => "paid", ...options } })
    .checkpoint(new MemorySaver())
    .build();
}

test.each([
  ["throws", () => Promise.reject(new Error("Cannot format"))],
  ["returns nothing", () => undefined],
])("a finished tool is not retried if its toModelOutput %s", async (_problem, toModelOutput) => {
  const execute = vi.fn(() => "paid");
  const agent = agentWith({ execute, toModelOutput, retryPolicy: { initialInterval: 1, retryOn: () => true } });
  const error = await agent.invoke("Refund", config).catch((thrown: unknown) => thrown);
  expect(execute).toHaveBeenCalledOnce();
  expect(error).toMatchObject({ code: "NodeFailed", cause: { code: "StateNotSerializable" } });
});

test.each([
  ["text", "json"],
  ["error-text", "error-json"],
])("a %s output is reported as %s with the approver's edit", async (type, reportedType) => {
  const agent = agentWith({ needsApproval: true, toModelOutput: () => ({ type, value: "receipt" }) });
  await agent.invoke("Refund", config);
  const { messages } = await agent.invoke(new Command({ resume: { approved: true, input: { amount: 1 } } }), config);
  const output = { type: reportedType, value: { editedInput: { amount: 1 }, result: "receipt" } };
  expect(messages[2]?.content).toMatchObject([{ output }]);
});

test("an edit that an asynchronous schema rejects leaves the approval pending", async () => {
  const agent = agentWith({ needsApproval: true, inputSchema: inputSchema.refine(async ({ amount }) => amount > 0) });
  const edit = (amount: number) => agent.invoke(new Command({ resume: { approved: true, input: { amount } } }), config);
  await agent.invoke("Refund", config);
  await expect(edit(-1)).rejects.toMatchObject({ code: "InvalidArgument" });
  expect((await edit(1)).messages[2]?.content).toMatchObject([{ output: { value: { editedInput: { amount: 1 } } } }]);
});

const reference = { openai: "file-1" };
const providerOptions = { openai: { imageDetail: "low" } };

test.each([
  [{ type: "file-id", fileId: reference }, { data: { type: "reference", reference } }],
  [{ type: "image-file-reference", providerReference: reference, providerOptions }, { providerOptions }],
  [{ type: "file-url", url: "https://files.test/a.pdf?v=1" }, { mediaType: "application/pdf" }],
])("converts the deprecated part %j to a file", async (part, file) => {
  const agent = agentWith({ toModelOutput: () => ({ type: "content", value: [part] }) });
  const { messages } = await agent.invoke("Refund", config);
  expect(messages[2]?.content).toMatchObject([{ output: { value: [{ type: "file", ...file }] } }]);
});

test("needsApproval on a native tool is rejected instead of ignored", () => {
  const native = tool({ name: "refund", description: "Refunds", input: inputSchema, execute: () => "paid" });
  expect(() => agentWith({ ...native, needsApproval: true })).toThrow(invalidField("tools.refund.needsApproval"));
});

test.each([
  ["toolApproval", { toolApproval: "user-approval" }],
  ["toolSearch()", toolSearch()],
])("%s is rejected, because only the SDK's own loop honours it", (name, options) => {
  expect(() => agentWith(options)).toThrow(invalidField(`tool "refund": ${name}`));
});

test("a result that the provider defers to its next response is awaited", async () => {
  const call = { toolCallId: "a", toolName: "code" };
  const responses = [
    [{ type: "tool-call", ...call, input: "{}", providerExecuted: true }],
    [
      { type: "tool-result", ...call, result: 1 },
      { type: "text", text: "Done" },
    ],
  ];
  const result = { finishReason: { unified: "stop" }, usage: {}, warnings: [] };
  const doGenerate = async () => ({ ...result, content: responses.shift() }) as never;
  const code = { type: "provider", id: "mock.code", args: {}, supportsDeferredResults: true, inputSchema };
  const agent = Agent.builder("coder")
    .llm({ ...scriptedModel([]), doGenerate })
    .tools({ code })
    .build();
  expect((await agent.invoke("Run it")).text).toBe("Done");
});
