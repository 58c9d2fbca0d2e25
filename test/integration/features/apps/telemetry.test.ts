// @isolate It installs or reads process-wide telemetry.
import { context, createContextKey, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  InMemorySpanExporter,
  ParentBasedSampler,
  type ReadableSpan,
  SimpleSpanProcessor,
  TraceIdRatioBasedSampler,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import { wrapLanguageModel } from "ai";
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from "vitest";
import { z } from "zod";
import { createApp } from "../../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { prometheusMetrics } from "../../../../adapters/host/telemetry/prometheus-metrics.ts";
import { startTelemetry } from "../../../../adapters/host/telemetry/telemetry.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import {
  Agent,
  AgentmaticError,
  Annotation,
  Command,
  createReactAgent,
  entrypoint,
  MemorySaver,
  type NodeContext,
  START,
  StateGraph,
  tool,
  workflow,
} from "../../../../src/mod.ts";
import { installMetrics, noMetrics } from "../../../../src/run/telemetry/metrics/metrics-interface.ts";
import {
  type ContentOptions,
  createContentRecorder,
  maxContentChars,
} from "../../../../src/run/telemetry/tracing/content-recorder.ts";
import { genAiProviderName } from "../../../../src/run/telemetry/tracing/gen-ai-attributes.ts";
import { toGenAiMessages } from "../../../../src/run/telemetry/tracing/gen-ai-messages.ts";
import { otelSpans } from "../../../../src/run/telemetry/tracing/otel-spans.ts";
import { installSpans, noSpans } from "../../../../src/run/telemetry/tracing/tracing-interface.ts";
import { scriptedModel } from "../../../../src/testing/model/scripted-model.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";

const exporter = new InMemorySpanExporter();

/** Sets up tracing like `startTelemetry`, with an in-memory exporter. */
function startRecording(content: ContentOptions = {}, ratio = 1): void {
  const sampler = new ParentBasedSampler({ root: new TraceIdRatioBasedSampler(ratio) });
  trace.setGlobalTracerProvider(
    new TracerProvider({ sampler, spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
  );
  context.setGlobalContextManager(new AsyncLocalStorageContextManager());
  installSpans(otelSpans(createContentRecorder(content)));
}

beforeEach(() => exporter.reset());
afterEach(() => {
  installSpans(noSpans);
  trace.disable();
  context.disable();
});

const spansNamed = (name: string): ReadableSpan[] => exporter.getFinishedSpans().filter((span) => span.name === name);
const parentOf = (span: ReadableSpan | undefined) => span?.parentSpanContext?.spanId;
const idOf = (span: ReadableSpan | undefined) => span?.spanContext().spanId;
const jsonAttribute = (span: ReadableSpan | undefined, key: string): unknown =>
  JSON.parse(String(span?.attributes[key]));

const State = {
  log: Annotation<string[], string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  n: Annotation<number>(),
};

function twoStepGraph() {
  return new StateGraph(State)
    .addNode("first", ({ n }) => ({ log: ["one"], n: n + 1 }))
    .addNode("second", () => ({ log: ["two"] }))
    .addEdge(START, "first")
    .addEdge("first", "second");
}

it("names the run's correlation id in its error", async () => {
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("fall", () => Promise.reject(new Error("no")))
    .addEdge(START, "fall")
    .compile({ name: "falling", checkpointer: new MemorySaver() });
  const error = graph.invoke({ n: 1 }, { threadId: "t", correlationId: "c-2" });
  await expect(error).rejects.toMatchObject({ code: "NodeFailed", details: { correlationId: "c-2" } });
});

describe.each(["named", "positional"] as const)("the span of a task under %s replay", (mode) => {
  const replay = mode === "named" ? mode : undefined;
  const invoice = () =>
    entrypoint({ name: "invoice", replay, checkpointer: new MemorySaver() }, async (_input, ctx) => {
      await ctx.task({ name: "download", id: "a.pdf" }, () => ctx.task("unpack", () => "mia@example.com"));
      ctx.interrupt("Pay?");
      await ctx.task("book", () => Promise.reject(new Error("closed")));
    });

  it("is nested in its caller's, has its result or error, and is not repeated by a replay", async () => {
    startRecording();
    const workflow = invoice();
    await workflow.invoke({}, { threadId: "t" });
    await expect(workflow.invoke(new Command({ resume: true }), { threadId: "t" })).rejects.toThrow("closed");
    const spans = spansNamed("agentmatic.task.execute");
    expect(spans.map(({ attributes }) => attributes["agentmatic.task"])).toEqual(["unpack", "download", "book"]);
    const [unpack, download, book] = spans;
    expect([parentOf(unpack), parentOf(download)]).toEqual(
      [download, spansNamed("agentmatic.node.execute")[0]].map(idOf),
    );
    expect(jsonAttribute(download, "agentmatic.task.id")).toBe("a.pdf");
    expect(jsonAttribute(download, "agentmatic.task.output")).toBe("mia@example.com");
    expect(book!.events).toMatchObject([{ name: "exception" }]);
  });

  it.each<ContentOptions>([{ content: "off" }, { redact: ["email"] }])("has no content with %j", async (options) => {
    startRecording(options);
    await invoice().invoke({}, { threadId: "t" });
    const attributes = spansNamed("agentmatic.task.execute").map((span) => span.attributes);
    expect(attributes).toHaveLength(2);
    expect(JSON.stringify(attributes)).not.toMatch(/mia@|a\.pdf/);
  });
});

describe("the spans of a run", () => {
  it("form one tree under the caller's span, with each node's changed input and its output", async () => {
    startRecording();
    const graph = twoStepGraph().compile({ name: "counting", checkpointer: new MemorySaver() });
    const caller = trace.getTracer("app").startSpan("request");
    await context.with(trace.setSpan(context.active(), caller), () =>
      graph.invoke({ n: 1, log: ["zero"] }, { threadId: "t", correlationId: "c-1" }),
    );
    caller.end();
    const [admit] = spansNamed("agentmatic.run.admit");
    const [run] = spansNamed("agentmatic.graph.run");
    const [first, second] = spansNamed("agentmatic.node.execute");
    expect([parentOf(admit), parentOf(run), parentOf(first), parentOf(second)]).toEqual([
      idOf(caller as unknown as ReadableSpan),
      idOf(admit),
      idOf(run),
      idOf(run),
    ]);
    expect(new Set(exporter.getFinishedSpans().map((span) => span.spanContext().traceId)).size).toBe(1);
    expect(run?.attributes).toMatchObject({
      "agentmatic.status": "succeeded",
      "agentmatic.correlation.id": "c-1",
      "gen_ai.operation.name": "invoke_workflow",
      "gen_ai.agent.name": "counting",
      "gen_ai.conversation.id": "t",
    });
    expect(jsonAttribute(first, "agentmatic.node.input")).toEqual({ n: 1, log: ["zero"] });
    expect(jsonAttribute(first, "agentmatic.node.output")).toEqual({ n: 2, log: ["one"] });
    expect(jsonAttribute(second, "agentmatic.node.input")).toEqual({ n: 2, log: { "[1:]": ["one"] } });
    const writes = spansNamed("agentmatic.checkpoint.write");
    expect(writes.length).toBeGreaterThanOrEqual(2);
    for (const { attributes } of writes) {
      expect(attributes["agentmatic.store"]).toBe("memory");
      expect(attributes["agentmatic.checkpoint.bytes"]).toBeGreaterThan(0);
    }
  });

  it("follow the GenAI conventions for models and tools, and include a tool's own spans", async () => {
    startRecording({ content: "full" });
    const weather = tool({
      name: "weather",
      description: "tells it",
      input: z.object({ city: z.string() }),
      execute: async ({ city }) => {
        trace.getTracer("library").startSpan("fetch").end();
        return { city, sky: "clear" };
      },
    });
    const call = { type: "tool-call", toolCallId: "c1", toolName: "weather", input: '{"city":"Rome"}' } as const;
    const model = scriptedModel((_call, index) => (index === 0 ? [call] : "It is clear."), {
      provider: "openai.responses",
    });
    await createReactAgent({ name: "forecaster", llm: model, tools: [weather] }).invoke({
      messages: [{ role: "user", content: "How is it in Rome?" }],
    });
    const [asked] = spansNamed("agentmatic.model.call");
    expect(asked?.attributes).toMatchObject({
      "gen_ai.operation.name": "chat",
      "gen_ai.request.model": model.modelId,
      "gen_ai.provider.name": "openai",
      "gen_ai.agent.name": "forecaster",
      "gen_ai.usage.output_tokens": expect.any(Number),
      "gen_ai.response.finish_reasons": [expect.any(String)],
    });
    const request = {
      role: "assistant",
      parts: [{ type: "tool_call", id: "c1", name: "weather", arguments: { city: "Rome" } }],
    };
    expect(jsonAttribute(asked, "gen_ai.output.messages")).toEqual([request]);
    expect(jsonAttribute(spansNamed("agentmatic.model.call")[1], "gen_ai.input.messages")).toEqual([
      { role: "user", parts: [{ type: "text", content: "How is it in Rome?" }] },
      request,
      { role: "tool", parts: [{ type: "tool_call_response", id: "c1", response: { city: "Rome", sky: "clear" } }] },
    ]);
    const [called] = spansNamed("agentmatic.tool.call");
    expect(called?.attributes).toMatchObject({
      "gen_ai.operation.name": "execute_tool",
      "gen_ai.tool.name": "weather",
      "gen_ai.tool.call.id": "c1",
    });
    expect(jsonAttribute(called, "gen_ai.tool.call.arguments")).toEqual({ city: "Rome" });
    expect(jsonAttribute(called, "gen_ai.tool.call.result")).toEqual({ city: "Rome", sky: "clear" });
    expect(parentOf(spansNamed("fetch")[0])).toBe(idOf(called));
  });

  it.each(["messages", "messages[].content", "messages[].content[].text"])(
    "redact %s in model messages",
    async (path) => {
      startRecording({ content: "full", redact: [path] });
      const agent = createReactAgent({ name: "discreet", llm: scriptedModel(["a secret answer"]) });
      await agent.invoke({ messages: [{ role: "user", content: "a secret question" }] });
      const { attributes } = spansNamed("agentmatic.model.call")[0]!;
      expect(attributes["gen_ai.output.messages"]).toContain("[redacted]");
      expect(JSON.stringify(attributes)).not.toContain("secret");
    },
  );

  it("truncate model messages wherever the limit falls", () => {
    for (let length = maxContentChars - 150; length < maxContentChars; length++) {
      const message = (text: string) => ({ role: "user", content: [{ type: "text", text }] });
      const text = createContentRecorder({})!.text(
        [message("x".repeat(length)), message("y")],
        ["messages"],
        toGenAiMessages,
      );
      expect(text.length).toBeLessThanOrEqual(maxContentChars);
      expect(text).toMatch(/^\[{"role":"user","parts":/);
    }
  });

  it.each([
    ["anthropic.messages", "anthropic"],
    ["azure.chat", "azure.ai.openai"],
    ["google.generative-ai", "gcp.gemini"],
    ["google.vertex.chat", "gcp.vertex_ai"],
    ["ollama", "ollama"],
  ])("name the provider %s %s", (id, name) => expect(genAiProviderName(id)).toBe(name));

  it.each([1, 0])("keep each caller's own context, also under a residency rule (sampling ratio %d)", async (ratio) => {
    startRecording({}, ratio);
    const userKey = createContextKey("user");
    const region = "eu-west-1";
    const graph = new StateGraph(State)
      .addNode("read", () => ({ log: [`${context.active().getValue(userKey)} ${propagation.getActiveBaggage()}`] }))
      .addEdge(START, "read")
      .compile({ name: "reading", region, checkpointer: new MemorySaver({ region }) });
    const baggage = propagation.createBaggage({ note: { value: "private" } });
    const invokeAs = (user: string) =>
      context.with(propagation.setBaggage(context.active().setValue(userKey, user), baggage), () =>
        graph.invoke({}, { threadId: user, residency: "eu" }),
      );
    const results = await Promise.all(["ada", "bob"].map(invokeAs));
    expect(results.map(({ log }) => log)).toEqual([["ada undefined"], ["bob undefined"]]);
  });

  it("keep each caller's own context in an app", async () => {
    startRecording();
    const userKey = createContextKey("user");
    const reading = new StateGraph(State)
      .addNode("read", () => ({ log: [String(context.active().getValue(userKey))] }))
      .addEdge(START, "read")
      .compile({ name: "reading", replay: "named" });
    await using app = createApp({ graphs: { reading }, store: new MemorySaver() });
    await app.start();
    const invokeAs = (user: string) =>
      context.with(context.active().setValue(userKey, user), () => app.graphs.reading.invoke({}, { threadId: user }));
    const results = await Promise.all([invokeAs("ada"), invokeAs("bob")]);
    results.push(await app.graphs.reading.invoke({}, { threadId: "nobody" }));
    expect(results.map(({ log }) => log)).toEqual([["ada"], ["bob"], ["undefined"]]);
  });

  it("are redacted by startTelemetry after an app has started, and on a worker", async () => {
    startRecording();
    const greet = workflow("greet", (_: string) => ({ email: "ada@example.com", plan: "pro" }));
    await using app = createApp({ graphs: { greet }, store: new MemorySaver() });
    await app.start();
    await startTelemetry({ content: "diffs", redact: ["**.email"] });
    await startTelemetry({ content: "full" });
    await app.graphs.greet.invoke("", { threadId: "ada" });

    const store = new MemorySaver();
    const worker = await serveWorker({ graphs: [greet], store, listen: "127.0.0.1:0" });
    onTestFinished(() => worker.close());
    const cluster = new ClusterConfig({
      topology: "coordinator-worker",
      workers: [`127.0.0.1:${worker.address.port}`],
    });
    await using backend = createApp({ name: "backend", graphs: { greet }, store, cluster });
    await backend.start();
    await backend.graphs.greet.invoke("", { threadId: "ada" });

    await until(() => spansNamed("agentmatic.graph.run").length === 2, { what: "the spans of both runs" });
    const recorded = JSON.stringify(exporter.getFinishedSpans().map(({ attributes }) => attributes));
    expect(recorded).toContain("plan");
    expect(recorded).not.toContain("ada@example.com");
  });

  it("do not take over a context that is left from another trace", () => {
    startRecording();
    const userKey = createContextKey("user");
    const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    const user = context.with(context.active().setValue(userKey, "ada"), () =>
      otelSpans()
        .start("agentmatic.graph.run", {}, { traceparent })
        .around(() => context.active().getValue(userKey)),
    );
    expect(user).toBeUndefined();
  });

  it.each([
    ["a sampled run", 1, {}],
    ["an unsampled, stored run", 0, { checkpointer: new MemorySaver() }],
  ])(
    "report cost and cached and reasoning tokens, and the metrics count those of %s",
    async (_name, ratio, options) => {
      startRecording({}, ratio);
      const { metrics, render } = prometheusMetrics();
      installMetrics(metrics);
      onTestFinished(() => installMetrics(noMetrics));
      const usage = {
        inputTokens: { total: 1_000, noCache: 70, cacheRead: 900, cacheWrite: 30 },
        outputTokens: { total: 50, text: 30, reasoning: 20 },
      };
      const llm = wrapLanguageModel({
        model: scriptedModel(["Hello."]),
        middleware: { wrapGenerate: async ({ doGenerate }) => ({ ...(await doGenerate()), usage }) },
      });
      const price = { inputPerMillion: 1_000, outputPerMillion: 20_000 };
      await new Agent(createReactAgent({ name: "greeter", llm, price, ...options })).invoke("Hi", { threadId: "t" });
      const expected = {
        "gen_ai.usage.input_tokens": 1_000,
        "gen_ai.usage.cache_read.input_tokens": 900,
        "gen_ai.usage.cache_write.input_tokens": 30,
        "gen_ai.usage.reasoning.output_tokens": 20,
        "agentmatic.cost": 2,
        "agentmatic.workflow": "greeter",
      };
      expect(spansNamed("agentmatic.model.call").map((span) => span.attributes)).toMatchObject(ratio ? [expected] : []);
      const series =
        /^(?:gen_ai_client_inference|agentmatic_model)_(\w+(?:_total|_sum))\{graph="greeter".*model="scripted".*\} (.+)$/gm;
      expect(
        Object.fromEntries([...(await render()).matchAll(series)].map(([, name, value]) => [name, value])),
      ).toEqual({
        usage_input_tokens_total: "1000",
        usage_output_tokens_total: "50",
        usage_cache_read_input_tokens_total: "900",
        usage_cache_write_input_tokens_total: "30",
        usage_reasoning_output_tokens_total: "20",
        operation_input_tokens_sum: "1000",
        operation_output_tokens_sum: "50",
        cost_total: "2",
      });
    },
  );

  it("link a resumed run to the interrupted one", async () => {
    startRecording();
    const graph = new StateGraph(State)
      .addNode("ask", (_state, ctx) => ({ log: [String(ctx.interrupt("sure?"))] }))
      .addEdge(START, "ask")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({ n: 1 }, { threadId: "t" });
    await graph.invoke(new Command({ resume: "yes" }), { threadId: "t" });
    const [asked, answered] = spansNamed("agentmatic.graph.run");
    expect(answered?.spanContext().traceId).not.toBe(asked?.spanContext().traceId);
    expect(answered?.links.map((link) => link.context.traceId)).toEqual([asked?.spanContext().traceId]);
    expect(asked?.attributes["agentmatic.status"]).toBe("interrupted");
  });

  it("record a failure's code, message and stack trace", async () => {
    startRecording();
    const graph = new StateGraph(State)
      .addNode("fails", () => {
        throw new Error("no such customer");
      })
      .addEdge(START, "fails")
      .compile();
    await expect(graph.invoke({ n: 1 })).rejects.toThrow("no such customer");
    for (const span of [...spansNamed("agentmatic.node.execute"), ...spansNamed("agentmatic.graph.run")]) {
      expect(span.attributes["error.type"]).toBe("NodeFailed");
      const [event] = span.events;
      expect(event?.attributes).toMatchObject({
        "exception.type": "NodeFailed",
        "exception.message": expect.stringContaining("no such customer"),
        "exception.stacktrace": expect.stringMatching(/^\s+at .*telemetry\.test/m),
      });
    }
  });

  it("are not recorded for an unsampled run, including spans that its nodes start", async () => {
    startRecording({}, 0);
    const graph = new StateGraph(State)
      .addNode("node", () => {
        const librarySpan = trace.getTracer("library").startSpan("own");
        expect(librarySpan.isRecording()).toBe(false);
        librarySpan.end();
        return {};
      })
      .addEdge(START, "node")
      .compile({ checkpointer: new MemorySaver() });
    await graph.invoke({ n: 1 }, { threadId: "t" });
    expect(exporter.getFinishedSpans()).toEqual([]);
  });
});

describe("span content", () => {
  const secret = "4111-1111";
  const run = async (options: ContentOptions, config: { residency?: { regions: string[] } } = {}) => {
    trace.disable();
    context.disable();
    exporter.reset();
    startRecording(options);
    const graph = new StateGraph({ card: Annotation<{ number: string }>(), list: State.log })
      .addNode("node", ({ card }) => ({ list: [card.number], card }))
      .addNode("next", () => ({}))
      .addEdge(START, "node")
      .addEdge("node", "next")
      .compile({ checkpointer: new MemorySaver({ region: "eu" }), region: "eu" });
    await graph.invoke({ card: { number: secret } }, { threadId: "t", ...config });
    const spans = spansNamed("agentmatic.node.execute");
    expect(spans).toHaveLength(2);
    return JSON.stringify(spans.map(({ attributes }) => attributes));
  };

  it("can be redacted by path or by function, or turned off", async () => {
    expect(await run({})).toContain(secret);
    expect(await run({ content: "off" })).not.toContain("agentmatic.node.input");
    expect(await run({ redact: ["card.number", "list[]"] })).not.toContain(secret);
    expect(await run({ redact: ["**.number", "list"], content: "full" })).not.toContain(secret);
    const hidden = await run({ redactWith: (value) => (value === secret ? "****" : value) });
    expect(hidden).not.toContain(secret);
    expect(hidden).toContain("****");
    const failing = () => {
      throw new Error("no");
    };
    expect(await run({ redactWith: failing })).not.toContain(secret);
  });

  it("is recorded only if the telemetry regions satisfy the run's residency rule", async () => {
    const within = { residency: { regions: ["eu", "eu-2"] } };
    expect(await run({ content: "full" }, within)).not.toContain(secret);
    expect(await run({ regions: ["eu", "us"] }, within)).not.toContain(secret);
    expect(await run({ regions: ["eu"] }, within)).toContain(secret);
  });

  it("follows the residency rule without a checkpointer", async () => {
    startRecording({ content: "full" });
    const graph = new StateGraph({ card: Annotation<string>() })
      .addNode("node", ({ card }) => Promise.reject(new Error(`${card} is refused`)))
      .addEdge(START, "node")
      .compile({ region: "eu" });
    await expect(graph.invoke({ card: secret }, { residency: { regions: ["eu"] } })).rejects.toThrow(secret);
    const spans = exporter.getFinishedSpans().map(({ attributes, events, status }) => ({ attributes, events, status }));
    expect(spans).toHaveLength(2);
    expect(JSON.stringify(spans)).not.toContain(secret);
  });

  it.each([
    ["stored", ["us"], false],
    ["stored", ["eu"], true],
    ["ephemeral", ["us"], false],
    ["ephemeral", ["eu"], true],
  ])(
    "for an EU-only %s run with telemetry in %s, includes caller-supplied identifiers: %s",
    async (persistence, regions, isRecorded) => {
      startRecording({ regions });
      const baggage: unknown[] = [];
      const tool = ({ card }: { card: string }, { callSpan }: NodeContext) => {
        callSpan("tool", { "gen_ai.tool.name": "pay" }).end();
        baggage.push(propagation.getActiveBaggage()?.getAllEntries());
        throw new Error(`${card} is refused`);
      };
      const store = persistence === "stored" ? { checkpointer: new MemorySaver({ region: "eu" }) } : {};
      const graph = new StateGraph({ card: Annotation<string>() })
        .addNode("node", tool)
        .addEdge(START, "node")
        .compile({ region: "eu", ...store });
      const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
      const parent = { traceparent, tracestate: `vendor=${secret}`, baggage: `card=${secret}` };
      const names = { threadId: `t ${secret}`, correlationId: `c ${secret}`, caller: secret, trace: parent };
      const residency = { regions: ["eu"] };
      await expect(graph.invoke({ card: secret }, { ...names, residency })).rejects.toThrow(secret);
      // The admission span runs in the caller's process and inherits its trace state, so it is checked separately.
      const spans = exporter.getFinishedSpans().filter(({ name }) => name !== "agentmatic.run.admit");
      expect(spans.length).toBeGreaterThan(2);
      const all = spans.map((span) => {
        const { attributes, events, status, links } = span;
        return { attributes, events, status, links, state: span.spanContext().traceState?.serialize() };
      });
      expect(JSON.stringify([all, baggage]).includes(secret)).toBe(isRecorded);
      const admitted = spansNamed("agentmatic.run.admit").map(({ attributes, events }) => ({ attributes, events }));
      expect(JSON.stringify(admitted).includes(secret)).toBe(isRecorded && persistence === "stored");
    },
  );

  it("omits a tool's error text if any path is redacted", () => {
    const output = { type: "error-text", value: `card ${secret} is refused` };
    expect(
      createContentRecorder({ redact: ["**.card"] })!.text({ messages: [{ content: [{ output }] }] }),
    ).not.toContain(secret);
    expect(createContentRecorder({})!.text({ output })).toContain(secret);
  });

  it("is truncated to the limit and represents non-JSON values", () => {
    const content = createContentRecorder({})!;
    const text = content.text({ list: Array.from({ length: 1_000_000 }, (_, n) => n), text: "x".repeat(1_000_000) });
    expect(text).toHaveLength(maxContentChars);
    expect(text.endsWith("…")).toBe(true);
    const odd = { at: new Date(0), big: 10n, set: new Set([1]), map: new Map([["a", 1]]), bytes: new Uint8Array(3) };
    expect(JSON.parse(content.text(odd))).toEqual({
      at: "1970-01-01T00:00:00.000Z",
      big: "10",
      set: [1],
      map: { a: 1 },
      bytes: "3 bytes",
    });
  });

  it("does not fail the run if a getter throws", async () => {
    startRecording();
    const broken = {
      get value(): string {
        throw new Error("no");
      },
    };
    const graph = new StateGraph({ broken: Annotation<object>() })
      .addNode("node", () => ({ broken }))
      .addEdge(START, "node")
      .compile();
    await expect(graph.invoke({})).resolves.toMatchObject({ broken: expect.anything() });
    expect(jsonAttribute(spansNamed("agentmatic.node.execute")[0], "agentmatic.node.output")).toEqual({
      broken: "[unreadable]",
    });
  });

  it("is redacted inside JSON strings, such as tool arguments", () => {
    const content = createContentRecorder({ redact: ["**.email"] })!;
    const call = (input: string) => content.text([{ content: [{ type: "tool-call", input }] }], ["messages"]);
    expect(call(JSON.stringify({ email: secret, city: "Rome" }))).not.toContain(secret);
    expect(call(JSON.stringify({ email: secret, city: "Rome" }))).toContain("Rome");
    expect(call(`[{"email":"${secret}`)).not.toContain(secret);
    expect(call("{name} lives in Rome")).toContain("{name} lives in Rome");
  });

  it("is redacted if a key contains brackets", () => {
    const content = createContentRecorder({ redact: ["customer.*"] })!;
    expect(content.text({ customer: { "[card]": secret } })).not.toContain(secret);
  });

  it("does not leak from an error message into the stack trace", () => {
    startRecording();
    const span = otelSpans().start(
      "agentmatic.node.execute",
      {},
      undefined,
      createContentRecorder({ redactWith: () => "" }),
    );
    span.fail(new AgentmaticError("NodeFailed", `failed\n  at ${secret}`));
    span.end();
    const [event] = spansNamed("agentmatic.node.execute")[0]!.events;
    expect(event?.attributes?.["exception.stacktrace"]).toMatch(/^\s+at /);
    expect(JSON.stringify(event)).not.toContain(secret);
  });

  it.each([
    ["content", { content: "some" }],
    ["redact[1]", { redact: ["a", "messages[0].content"] }],
    ["redact[0]", { redact: ["a.**"] }],
  ])("rejects an invalid %s option", (field, options) => {
    expect(() => createContentRecorder(options as ContentOptions)).toThrow(invalidField(field));
  });
});

it("keeps redacted tool arguments out of the spans of summary requests", async () => {
  startRecording({ content: "full", redact: ["**.email"] });
  const email = "ada@example.test";
  const summarizer = scriptedModel(() => "A lookup.");
  const contextWindow = { maxTokens: 3, countTokens: () => 1, summarize: { llm: summarizer } };
  await createReactAgent({ name: "a", llm: scriptedModel(() => "ok"), contextWindow }).invoke({
    messages: [
      { role: "user", content: "Find me" },
      { role: "assistant", content: [{ type: "tool-call", toolCallId: "c", toolName: "find", input: { email } }] },
      { role: "user", content: "Thanks" },
    ],
  });
  expect(JSON.stringify(summarizer.calls)).toContain(email);
  expect(JSON.stringify(exporter.getFinishedSpans().map(({ attributes }) => attributes))).not.toContain(email);
});
