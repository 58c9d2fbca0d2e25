/** Limits that all processes on one store share: nodes, tools and models. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, it } from "vitest";
import { z } from "zod";
import { Agent, Annotation, MemorySaver, START, StateGraph, tool } from "../../../../src/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { rateLimitExcess } from "../../../support/measure/rate-limit-excess.ts";
import { start } from "../../../support/process.ts";
import { until } from "../../../support/wait.ts";
import { scripted, toolCallPart } from "../../../unit/sdk/agent/model-helpers.ts";
import { checkpointerModes } from "../helpers.ts";

const folders: string[] = [];
afterEach(async () => {
  for (const folder of folders.splice(0)) await rm(folder, { recursive: true, force: true });
});

it("three processes on one SQLite file stay within the limit when one is killed", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-limit-"));
  folders.push(folder);
  const args = ["--disable-warning=ExperimentalWarning", join(import.meta.dirname, "../shared-limit-child.ts")];
  const open = () => start(process.execPath, [...args, join(folder, "limit.db")]);
  const children = await Promise.all([open(), open(), open()]);
  const calls = () =>
    children
      .flatMap(({ output }) => [...output.matchAll(/^call (\d+)$/gm)].map(([, atMs]) => Number(atMs)))
      .sort((a, b) => a - b);
  await until(() => calls().length >= 30, { timeoutMs: 20_000, what: "the first calls" });
  await children[0]!.kill();
  children.push(await open());
  const before = calls().length;
  await until(() => calls().length >= before + 30, { timeoutMs: 20_000, what: "calls after the kill" });
  for (const child of children) await child.kill();
  const timesMs = calls();
  const seconds = (timesMs.at(-1)! - timesMs[0]!) / 1_000;
  console.log(`${timesMs.length} calls in ${seconds.toFixed(1)} s (limit: 10 per second, burst 20)`);
  // Allows one extra call, because a process prints the time slightly after it gets a permit.
  expect(rateLimitExcess(timesMs, 600, 20)).toBeLessThanOrEqual(1);
});

it.each(checkpointerModes)(
  "fails a node if no capacity frees up before the run's deadline: $mode",
  async ({ compileOptions }) => {
    let calls = 0;
    const graph = new StateGraph({ n: Annotation<number>() })
      .addNode("call", () => void calls++, { sharedLimit: { name: "slow", requests: { perMinute: 1 } } })
      .addEdge(START, "call")
      .compile({ name: "g", ...compileOptions() });
    await graph.invoke({ n: 1 }, { threadId: "a" });
    const late = graph.invoke({ n: 2 }, { threadId: "b", timeout: 5_000 });
    await expect(late).rejects.toMatchObject({ code: "ResourceExhausted", details: { limit: "slow" } });
    expect(calls).toBe(1);
  },
);

it("shares model and tool limits between agents on a store, with optional per-customer limits", async () => {
  const store = new MemoryStore();
  const search = tool({
    name: "search",
    description: "Searches",
    input: z.object({}),
    execute: () => "found",
    sharedLimit: { name: "search", requests: { perMinute: 1 } },
  });
  const agent = () =>
    Agent.builder("prod")
      .llm(scripted([[toolCallPart("1", "search", {})], "done"]))
      .tools([search])
      .sharedLimit(({ context }) => ({ name: `llm/${context.customer}`, requests: { perMinute: 1, burst: 3 } }))
      .checkpoint(new MemorySaver({ store }))
      .build();
  const ask = (threadId: string, customer: string) =>
    agent().invoke("go", { threadId, context: { customer }, timeout: 4_000 });
  expect((await ask("a", "ada")).text).toBe("done");
  // That run used two of ada's three model calls and the only tool call, which all customers share.
  const second = await ask("b", "bob");
  const toolResult = second.messages.find(({ role }) => role === "tool");
  expect(toolResult?.content).toMatchObject([{ output: { type: "error-text", value: mentioning("limit", "search") } }]);
  await expect(ask("c", "ada")).rejects.toMatchObject({
    cause: { code: "ResourceExhausted", details: { limit: "llm/ada" } },
  });
});
