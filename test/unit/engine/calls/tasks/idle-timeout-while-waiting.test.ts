/** Waiting for a rate limit or a retry does not count towards an enclosing idle timeout. */
import { expect, test } from "vitest";
import { z } from "zod";
import { createReactAgent, type Nestable, type NodeContext, START, StateGraph, tool } from "../../../../../src/mod.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { scripted, toolCallPart } from "../../../sdk/agent/model-helpers.ts";

const slowLimit = { name: "slow", requests: { perMinute: 6, burst: 1 } };
const retryPolicy = { initialInterval: 5_000, jitter: false };
const threeAttempts = { maxAttempts: 3, ...retryPolicy };

/** Returns a function that fails on its first two calls. */
function failTwice(): () => void {
  let calls = 0;
  return () => {
    if (++calls < 3) throw new Error("not yet");
  };
}

function graphOf(options: object, run: () => void = () => undefined): Nestable {
  return new StateGraph({})
    .addNode("a", run, options)
    .addNode("b", run, options)
    .addEdge(START, "a")
    .addEdge("a", "b")
    .compile({ name: "inner" });
}

function agentOf(): Nestable {
  const options = { name: "shaky", description: "Fails twice", input: z.object({}), retryPolicy: threeAttempts };
  const llm = scripted([[toolCallPart("1", "shaky", {})], "done"]);
  return createReactAgent({ name: "inner", llm, tools: [tool({ ...options, execute: failTwice() })] });
}

test.each<[string, (ctx: NodeContext) => Promise<unknown>]>([
  ["a shared rate limit", (ctx) => ctx.invoke(graphOf({ sharedLimit: slowLimit }), {})],
  ["a node retry", (ctx) => ctx.invoke(graphOf({ retryPolicy: threeAttempts }, failTwice()), {})],
  ["a durable call retry", (ctx) => ctx.task({ name: "shaky", retryPolicy: threeAttempts }, failTwice())],
  ["a tool retry", (ctx) => ctx.invoke(agentOf(), { messages: { role: "user", content: "go" } })],
])("the idle timeout does not fire while waiting for %s", async (_what, wait) => {
  const ports = virtualPorts();
  const fromMs = ports.clock.monotonicMs();
  const graph = new StateGraph({})
    .addNode("call", async (_state, ctx) => void (await wait(ctx)), { timeout: { idleTimeout: 1_000 } })
    .addEdge(START, "call")
    .compile({ name: "outer", ports });
  await ports.settle(graph.invoke({}));
  expect(ports.clock.monotonicMs() - fromMs).toBeGreaterThan(5_000);
});
