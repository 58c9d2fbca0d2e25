/** Captured model calls and their cost, through the runs API of a cluster. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { BaseChatModel } from "@langchain/core/language_models/chat_models";
import { AIMessage, type BaseMessage } from "@langchain/core/messages";
import * as langgraph from "@langchain/langgraph";
import { jsonSchema, ToolLoopAgent } from "ai";
import { afterAll, beforeAll, expect, it } from "vitest";
import { ClusterConfig, connectRuns, dataApiOf, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { resolveModelCallCapture } from "../../../../adapters/host/options/model-call-capture.ts";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { TimelineRecorder } from "../../../../src/engine/journal/timeline-recorder.ts";
import { Agent, createReactAgent } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunsApi, SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { durable } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";

const region = "eu-west-1";
const price = { inputPerMillion: 1e6, outputPerMillion: 2e6 };
const usage = { inputTokens: 7, outputTokens: 3 };
const input = { messages: [{ role: "user", content: "hello" }] };
const overloaded = Object.assign(new Error("Overloaded"), { statusCode: 503 });
const down = scriptedModel(() => overloaded, { modelId: "down" });
const backup = scriptedModel([toolCall("expert", { task: "think" }), "done"], { modelId: "backup", usage });
const expert = Agent.builder("expert")
  .llm(scriptedModel(["42"]), { region })
  .build();
const lead = createReactAgent({
  name: "lead",
  llm: down,
  tools: [expert.asTool()],
  prepareStep: () => ({ system: "Be brief.", temperature: 0.2, maxRetries: 1, headers: { "x-key": "secret" } }),
  rateLimit: { initialMs: 1 },
  fallbacks: [{ model: backup, price }],
});
const broken = createReactAgent({ name: "broken", llm: scriptedModel([new Error("No such model")]), tools: [] });
/** Cancels the run, and never answers. */
const hang = (runId: string) => new Promise<never>(() => void runs.cancel(runId));
const stuck = createReactAgent({ name: "stuck", llm: scriptedModel(() => hang("stuck")), tools: [] });

const sdkAgent = durable(
  new ToolLoopAgent({
    model: scriptedModel([toolCall("ping"), "done"], { usage }),
    headers: { "x-key": "secret" },
    tools: { ping: { inputSchema: jsonSchema({ type: "object" }), execute: () => "pong" } },
  }),
  { name: "sdk", price },
);

class ChatModel extends BaseChatModel {
  _llmType() {
    return "test";
  }
  override invocationParams = () => ({ temperature: 0.5, apiKey: "secret", tools: [{ name: "ping" }] });
  async _generate([first]: BaseMessage[]) {
    if (first?.content === "fail") throw new Error("No such model");
    if (first?.content === "hang") await hang("hosted");
    const usage_metadata = { input_tokens: 7, output_tokens: 3, total_tokens: 10 };
    const message = new AIMessage({ content: "hi", usage_metadata, response_metadata: { finish_reason: "stop" } });
    return { generations: [{ text: "hi", message }] };
  }
}
const hosted = new langgraph.StateGraph(langgraph.MessagesAnnotation)
  .addNode("reply", async ({ messages }) => ({
    messages: [await new ChatModel({ metadata: { agentmatic_price: price } }).invoke(messages)],
  }))
  .addEdge(langgraph.START, "reply");

const stack = new AsyncDisposableStack();
const closing = <T extends { close(): unknown }>(resource: T) =>
  stack.adopt(resource, async () => void (await resource.close()));
const listen = "127.0.0.1:0";
let runs: RunsApi;
let address: string;

beforeAll(async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-model-calls-"));
  stack.defer(() => rm(folder, { recursive: true, force: true }));
  const store = closing(SqliteSaver.fromUrl(`sqlite://${folder}/runs.db?region=${region}`));
  await store.setup();
  const graphs = [sdkAgent.graph, lead, expert, broken, stuck, fromLangGraph(hosted.compile(), { name: "hosted" })];
  const worker = closing(await serveWorker({ listen, region, store, graphs, drainMs: 0, captureModelCalls: true }));
  const workers = [formatAddress(worker.address)];
  const cluster = closing(
    new ClusterConfig({ topology: "coordinator-worker", region, workers, heartbeatTimeoutMs: 60_000 }),
  );
  address = formatAddress(closing(await serveRuns({ listen, coordinator: cluster.coordinator(store) })).address);
  runs = closing(connectRuns(address));
});
afterAll(() => stack.disposeAsync());

async function callsOf(request: SubmitRequest, api = runs) {
  const { runId } = await api.submit({ input, ...request });
  await api.wait(runId);
  const { steps } = await dataApiOf(api).getTimeline({ runId });
  const spans = steps.flatMap(({ spans }) => spans).filter(({ kind }) => kind === "model");
  return await Promise.all(
    spans.map(async ({ cost, callId = "" }) => ({
      cost,
      callId,
      ...(await dataApiOf(api).getModelCall({ runId, callId })),
    })),
  );
}

it.each(["sync", "async", "exit"] as const)(
  "captures retries, fallbacks and sub-agents with durability %s",
  async (durability) => {
    const calls = await callsOf({ graph: "lead", settings: { durability } });
    const settings = { temperature: 0.2, headers: { "x-key": "[redacted]" } };
    const failed = { model: "down", settings, error: { status: 503, message: "Overloaded" } };
    const turn = [failed, failed, { model: "backup", graph: "lead", cost: 13 }];
    expect(calls).toMatchObject([...turn, { graph: "expert", response: { content: [{ text: "42" }] } }, ...turn]);
    const [captured, sent] = [calls.at(-1)!, backup.calls.at(-1)!];
    expect(JSON.stringify([captured.prompt, captured.tools])).toBe(JSON.stringify([sent.prompt, sent.tools]));
  },
);

it("captures a hosted graph's LangChain model", async () => {
  expect(await callsOf({ graph: "hosted" })).toMatchObject([
    {
      graph: "hosted",
      node: "reply",
      prompt: [{ type: "human", content: "hello" }],
      tools: [{ name: "ping" }],
      settings: { temperature: 0.5, apiKey: "[redacted]" },
      response: { type: "ai", content: "hi" },
      finishReason: "stop",
      cost: 13,
    },
  ]);
});

it.each(["broken", "hosted"])("captures the call that fails a run of %s", async (graph) => {
  const calls = await callsOf({ graph, input: { messages: [{ role: "user", content: "fail" }] } });
  expect(calls).toMatchObject([{ error: { message: "No such model" } }]);
});

it.each(["stuck", "hosted"])("captures the call during which a run of %s is cancelled", async (graph) => {
  const calls = await callsOf({ graph, runId: graph, input: { messages: [{ role: "user", content: "hang" }] } });
  expect(calls).toMatchObject([{ prompt: [expect.anything()], error: { message: expect.any(String) } }]);
});

it("withholds a call from other tenants and regions", async () => {
  const tenant = (name: string) => scopeRunsToTenant(runs, name, systemPorts.ids);
  const request = { graph: "expert", runId: "r", context: { residency: { regions: [region] } } };
  const { callId } = (await callsOf(request, tenant("acme")))[0]!;
  await callsOf(request, tenant("globex"));
  for (const runId of ["r", "acme/r"])
    await expect(dataApiOf(tenant("globex")).getModelCall({ runId, callId })).rejects.toMatchObject({
      code: "NotFound",
    });
  const readFrom = async (caller: string) => {
    const headers = { "content-type": "application/json", "agentmatic-region": caller };
    const init = { method: "POST", headers, body: JSON.stringify({ runId: "acme/r", callId }) };
    return await (await fetch(`http://${address}/agentmatic.v1.RunService/GetModelCall`, init)).text();
  };
  expect(await readFrom(region)).toContain("hello");
  expect(await readFrom("us-east-1")).not.toContain("hello");
});

it("is off unless it is asked for", () => {
  const resolve = (value?: string) => resolveModelCallCapture({}, { AGENTMATIC_CAPTURE_MODEL_CALLS: value });
  expect([resolve(), resolve("false"), resolve("true")]).toEqual([undefined, undefined, expect.any(Function)]);
  expect(() => resolve("yes")).toThrow("AGENTMATIC_CAPTURE_MODEL_CALLS");
});

it("counts the cost of calls beyond a commit's span limit", () => {
  const timeline = new TimelineRecorder(systemPorts.clock, { attempt: 1, workerId: "", workerName: "", region });
  for (let call = 0; call < 600; call++)
    timeline.start("model", "m")("ok", 1, 2, { cost: 3, observe: expect.unreachable });
  expect(timeline.drain(0)?.spans.at(-1)?.slice(5)).toEqual([100, 200, { cost: 300 }]);
});

it("captures the prompts, responses and costs of a durable AI SDK agent", async () => {
  const calls = await callsOf({ graph: "sdk" });
  expect(calls.map(({ cost }) => cost)).toEqual([13, 13]);
  for (const text of ["hello", "pong", "done"]) expect(JSON.stringify(calls[1])).toContain(text);
  expect(JSON.stringify(calls)).not.toContain("secret");
});
