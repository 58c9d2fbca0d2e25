// @isolate the check of embeddings replaces the global fetch
import { setContextVariable } from "@langchain/core/context";
import { Embeddings } from "@langchain/core/embeddings";
import { RunnableLambda } from "@langchain/core/runnables";
import { FakeChatModel } from "@langchain/core/utils/testing";
import * as langgraph from "@langchain/langgraph";
import { beforeEach, expect, test, vi } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import {
  Annotation,
  configureOutbound,
  MemorySaver,
  type NodeContext,
  outsideRun,
  START,
  StateGraph,
} from "../../../src/mod.ts";
import { collect } from "../../support/collect.ts";
import { errorWith } from "../../support/error-matchers.ts";

const region = "eu-west-1";
const violation = errorWith("ResidencyViolation");
const settings = () => ({ name: "g", region, residency: "eu", checkpointer: new MemorySaver({ region }) });
const modelIn = (declared?: string) => new FakeChatModel({ metadata: { agentmatic_region: declared } });
const send = vi.fn(async () => Response.json([[1]]));

type Work = (ctx: NodeContext) => unknown;

function runNative(first: Work, second?: Work) {
  return new StateGraph({ text: Annotation<string>() })
    .addNode("first", async (_, ctx) => ({ text: typeof (await first(ctx)) }))
    .addNode("second", async (_, ctx) => ({ text: typeof (await second?.(ctx)) }))
    .addEdge(START, "first")
    .addEdge("first", "second")
    .compile(settings())
    .invoke({}, { threadId: "t" });
}

function runHosted(work: () => unknown) {
  const graph = new langgraph.StateGraph(langgraph.Annotation.Root({ text: langgraph.Annotation<string>() }))
    .addNode("work", async () => ({ text: typeof (await work()) }))
    .addEdge(langgraph.START, "work");
  return fromLangGraph(graph.compile(), settings()).invoke({ text: "" }, { threadId: "t" });
}

class HttpEmbeddings extends Embeddings {
  async embedDocuments(input: string[]): Promise<number[][]> {
    const response = await this.caller.fetch("https://llm.test/v1/embeddings", {
      method: "POST",
      body: JSON.stringify({ input }),
    });
    return (await response.json()) as number[][];
  }
  async embedQuery(text: string): Promise<number[]> {
    return (await this.embedDocuments([text]))[0]!;
  }
}
const embeddings = new HttpEmbeddings({ maxRetries: 0 });

beforeEach(() => {
  vi.stubGlobal("fetch", send.mockClear());
  // LangChain prints the errors of callback handlers.
  const printed = vi.spyOn(console, "error").mockImplementation(() => {});
  return () => printed.mockRestore();
});

test.each<[string, (model: FakeChatModel) => unknown]>([
  ["invoke", (model) => model.invoke("secret")],
  ["stream", async (model) => collect(await model.stream("secret"))],
  ["its own callbacks", (model) => model.invoke("secret", { callbacks: [] })],
  ["a chain", (model) => RunnableLambda.from((text: string) => model.invoke(text)).invoke("secret")],
  [
    "a context variable",
    (model) => {
      setContextVariable("user", "mia");
      return model.invoke("secret");
    },
  ],
])("a model that a native node calls with %s needs a region inside the rule", async (_, call) => {
  const models = [undefined, "us-east-1", region].map(modelIn);
  const spies = models.map((model) => vi.spyOn(model, "_generate"));
  for (const model of models.slice(0, 2)) await expect(runNative(() => call(model))).rejects.toThrow(violation);
  await runNative(() => call(models[2]!));
  expect(spies.map(({ mock }) => mock.calls.length)).toEqual([0, 0, 1]);
});

test("ctx.checkRegion declares the unknown models of its own node", async () => {
  using _ = configureOutbound({ guard: "off" });
  const declare: Work = (ctx) => ctx.checkRegion(region, "the model");
  await runNative((ctx) => Promise.all([declare(ctx), modelIn().invoke("a"), embeddings.embedQuery("a")]));
  await runNative(() => outsideRun(() => modelIn().invoke("a")));
  await expect(runNative(declare, () => modelIn().invoke("a"))).rejects.toThrow(violation);
  await expect(runNative((ctx) => Promise.all([declare(ctx), modelIn("us").invoke("a")]))).rejects.toThrow(violation);
});

test.each([runNative, runHosted])("with the guard off, embeddings need a declared host (%#)", async (run) => {
  using _off = configureOutbound({ guard: "off" });
  const work = async () => {
    await modelIn(region).invoke("secret");
    return await embeddings.embedQuery("secret");
  };
  await expect(run(work)).rejects.toThrow(errorWith("ResidencyViolation", {}, "llm.test=REGION"));
  expect(send).not.toHaveBeenCalled();
  await work();
  await run(() => fetch("https://llm.test/notes", { method: "POST" }));
  using _ = configureOutbound({ guard: "off", hosts: { "llm.test": "eu" } });
  await run(work);
  expect(send).toHaveBeenCalledTimes(3);
});

test("a store index with a region needs no declared host", async () => {
  const index = { region, embed: (texts: string[]) => embeddings.embedDocuments(texts) };
  await runNative((ctx) => ctx.store.withIndex(index).put(["notes"], "a", { text: "secret" }));
  expect(send).toHaveBeenCalledOnce();
});
