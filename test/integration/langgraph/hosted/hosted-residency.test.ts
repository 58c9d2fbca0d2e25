// @isolate the guard replaces the global fetch
import { SimpleChatModel } from "@langchain/core/language_models/chat_models";
import { FakeLLM } from "@langchain/core/utils/testing";
import { Annotation, START, StateGraph } from "@langchain/langgraph";
import { createReactAgent } from "@langchain/langgraph/prebuilt";
import { InMemoryCache } from "@langchain/langgraph-checkpoint";
import { beforeEach, expect, test, vi } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { configureOutbound, MemorySaver } from "../../../../src/mod.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";

const region = "eu-west-1";
const metadata = { agentmatic_region: region };

class CountingModel extends SimpleChatModel {
  override lc_serializable = true;
  calls = 0;
  _llmType(): string {
    return "counting";
  }
  override bindTools = () => this;
  async _call(): Promise<string> {
    return String(++this.calls);
  }
}

function graphOf(work: () => unknown, cache?: InMemoryCache) {
  return new StateGraph(Annotation.Root({ text: Annotation<string>() }))
    .addNode("work", async () => ({ text: typeof (await work()) }), { cachePolicy: {} })
    .addEdge(START, "work")
    .compile(cache && { cache });
}

function host(graph: unknown, checkpointer = new MemorySaver({ region })) {
  return fromLangGraph(graph, { name: "g", region, residency: "eu", checkpointer });
}

// LangChain prints the errors of callback handlers.
beforeEach(() => {
  const printed = vi.spyOn(console, "error").mockImplementation(() => {});
  return () => printed.mockRestore();
});

test.each<[string, (model: CountingModel) => unknown]>([
  ["invoke", (model) => model.invoke("secret")],
  ["stream", async (model) => collect(await model.stream("secret"))],
  ["batch", (model) => model.batch(["secret"])],
  ["generate", (model) => model.generate([["secret"]])],
  ["its own callbacks", (model) => model.invoke("secret", { callbacks: [] })],
  ["a nested agent", (llm) => createReactAgent({ llm, tools: [] }).invoke({ messages: ["secret"] })],
])("a model called with %s needs a region inside the rule", async (_, call) => {
  const saver = new MemorySaver({ region });
  const models = [{}, { metadata: { agentmatic_region: "us-east-1" } }, { metadata }].map(
    (fields) => new CountingModel(fields),
  );
  // The caller's metadata must not count as a declaration.
  const run = (index: number) =>
    host(
      graphOf(() => call(models[index]!)),
      saver,
    ).invoke({ text: "" }, { threadId: `t${index}`, runId: `r${index}`, metadata });
  await expect(run(0)).rejects.toThrow(errorWith("ResidencyViolation", {}, "CountingModel", "agentmatic_region"));
  await expect(run(1)).rejects.toThrow(errorWith("ResidencyViolation", {}, "us-east-1"));
  await run(2);
  expect(models.map(({ calls }) => calls)).toEqual([0, 0, 1]);
  expect(await auditRun(saver, "r0")).toMatchObject({ refusals: 1, problems: [] });
  await call(models[0]!);
  expect(models[0]!.calls).toBe(1);
});

test("checks completion models, uses the host table, and falls back to an allowed model", async () => {
  using _ = configureOutbound({ hosts: { "eu.test": "eu" } });
  const run = (work: () => unknown) => host(graphOf(work)).invoke({ text: "" }, { threadId: "t" });
  const at = (baseURL: string) => new CountingModel({ configuration: { baseURL } } as object);
  const [inside, unknown] = [at("https://eu.test/v1"), at("https://other.test")];
  await expect(run(() => new FakeLLM({}).invoke("secret"))).rejects.toThrow(errorWith("ResidencyViolation"));
  await expect(run(() => unknown.invoke("secret"))).rejects.toThrow(
    errorWith("ResidencyViolation", {}, "other.test=REGION"),
  );
  await run(() => unknown.withFallbacks([inside]).invoke("secret"));
  expect([inside.calls, unknown.calls]).toEqual([1, 0]);
});

test.each(["the root graph", "a graph that a node calls"])("%s caches results per tenant and rule", async (where) => {
  let computed = 0;
  const cached = graphOf(() => computed++, new InMemoryCache());
  const graph = host(where === "the root graph" ? cached : graphOf(() => cached.invoke({ text: "" })));
  const counts: number[] = [];
  for (const config of [
    { tenant: "acme" },
    { tenant: "birch" },
    { tenant: "acme" },
    { tenant: "acme", residency: region },
  ]) {
    await graph.invoke({ text: "" }, { threadId: `t${counts.length}`, ...config });
    counts.push(computed);
  }
  expect(counts).toEqual([1, 2, 2, 3]);
});

test.each([
  [undefined, 2],
  ["us-east-1", 2],
  [region, 1],
])("with a cache in region %s, two runs compute %i times", async (cacheRegion, expected) => {
  class RemoteCache extends InMemoryCache {
    readonly region = cacheRegion;
  }
  let computed = 0;
  const graph = host(graphOf(() => computed++, new RemoteCache()));
  for (const threadId of ["a", "b"]) await graph.invoke({ text: "" }, { threadId });
  expect(computed).toBe(expected);
});

test("under the guard, a model's host from the environment is checked before its client can retry", async () => {
  class ChatOpenAI extends CountingModel {}
  using _ = configureOutbound({ guard: "enforce", hosts: { "eu.test": "eu" } });
  const model = new ChatOpenAI({});
  const run = (url: string) => {
    vi.stubEnv("OPENAI_BASE_URL", url);
    return host(graphOf(() => model.invoke("secret"))).invoke({ text: "" }, { threadId: "t" });
  };
  await expect(run("https://other.test")).rejects.toThrow(errorWith("ResidencyViolation", { host: "other.test" }));
  await run("https://eu.test");
  expect(model.calls).toBe(1);
});
