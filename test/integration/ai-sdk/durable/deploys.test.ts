/** A durable agent whose tools or approval settings differ between its caller and its worker. */
import { expect, test, vi } from "vitest";
import { LocalRunner } from "../../../../src/engine/local/local-runner.ts";
import { Command, MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { graphRefOf } from "../../../../src/run/versions/graph-version.ts";
import { toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, inputSchema, prompt, threadId } from "./shop.ts";

const misspelled = {
  model: mockModel([[call("a", "refnud")], [say("It is done.")]]),
  repairToolCall: ({ toolCall }: Wire) => ({ ...toolCall, toolName: "refund" }),
};
const releases = {
  "a repair": misspelled,
  "a repair and an approval": { ...misspelled, needsApproval: true },
  "a repair and a function that allows": { ...misspelled, toolApproval: () => undefined },
  "no approval": {},
  "no tool": { tools: {} },
  "a denial": { toolApproval: { refund: { type: "denied" } } },
  "an approval": { toolApproval: { refund: "user-approval" } },
  needsApproval: { needsApproval: true },
  "a needsApproval function": { needsApproval: () => false },
  "a tool's function that allows": { toolApproval: { refund: () => "approved" } },
  "a function that allows": { toolApproval: () => undefined },
  "a function that denies": { toolApproval: () => "denied" },
  "a tool from prepareCall": { isPrepared: true },
};
type Release = keyof typeof releases;

function build(release: Release, execute: Wire = String, options = {}): Wire {
  const { needsApproval, isPrepared, ...settings }: Wire = releases[release];
  const tools = { refund: { inputSchema, execute, needsApproval } };
  const source = isPrepared
    ? { tools: { other: { inputSchema } }, prepareCall: (call: object) => ({ ...call, tools }) }
    : { tools };
  return createShop(execute, { ...source, ...settings }, options).agent;
}

function connect(caller: Release, worker: Release, execute: Wire, saver = new MemorySaver()): Wire {
  const runner = new LocalRunner({ plan: build(worker, execute).graph.plan, saver, ports: systemPorts, region: "" });
  return build(caller, execute, { checkpointer: saver, cluster: { runner: () => runner } });
}

test("tools and approval settings change the served version, but not that of threads", () => {
  const names = ["no approval", "no tool", "an approval", "a function that allows"] as const;
  const plans = names.map((name) => build(name).graph.plan);
  expect(new Set(plans.map((plan) => graphRefOf(plan).version)).size).toBe(names.length);
  expect(new Set(plans.map(({ version }) => version)).size).toBe(1);
});

test.each<[Release, Release, string]>([
  ["an approval", "no approval", "asks"],
  ["needsApproval", "a function that allows", "asks"],
  ["an approval", "a tool's function that allows", "asks"],
  ["an approval", "a needsApproval function", "asks"],
  ["an approval", "a tool from prepareCall", "asks"],
  ["a function that allows", "no approval", "asks"],
  ["no approval", "needsApproval", "asks"],
  ["a repair and an approval", "a repair", "asks"],
  ["an approval", "a function that denies", "is denied"],
  ["an approval", "a denial", "is denied"],
  ["a denial", "no approval", "is denied"],
  ["no tool", "a function that allows", "is denied"],
  ["no approval", "a function that allows", "runs"],
  ["no tool", "a tool from prepareCall", "runs"],
])("a call submitted with %s and executed with %s %s", async (caller, worker, outcome) => {
  const execute = vi.fn(() => "paid");
  const agent = connect(caller, worker, execute);
  await agent.generate({ prompt, threadId });
  expect(execute).toHaveBeenCalledTimes(outcome === "runs" ? 1 : 0);
  expect((await agent.graph.getState({ threadId })).interrupts).toHaveLength(outcome === "asks" ? 1 : 0);
  if (outcome !== "asks") return;
  await agent.graph.invoke(new Command({ resume: true }), { threadId });
  expect(execute).toHaveBeenCalledOnce();
});

test.each<[Release, Release]>([
  ["a needsApproval function", "no approval"],
  ["a function that allows", "no approval"],
  ["a function that allows", "needsApproval"],
  ["a repair", "a repair and an approval"],
  ["a repair and a function that allows", "a repair and an approval"],
  ["no approval", "an approval"],
  ["no approval", "needsApproval"],
  ["no approval", "a function that denies"],
])("a tool that has started with %s finishes once with %s", async (first, second) => {
  const [saver, pay] = [new MemorySaver(), vi.fn()];
  const execute = async (_input: object, options: Wire) => {
    const context = toolContext(options);
    await context.task("pay", pay);
    return context.interrupt("Code?");
  };
  const input = { messages: [{ role: "user", content: prompt }] };
  await connect(first, first, execute, saver).graph.invoke(input, { threadId });
  const { graph } = connect(first, second, execute, saver);
  const { messages } = await graph.invoke(new Command({ resume: "1234" }), { threadId });
  expect(messages.at(-2).content).toMatchObject([{ output: { value: "1234" } }]);
  expect(pay).toHaveBeenCalledOnce();
});
