/** The systems that agentmatic is compared with. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import process from "node:process";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { readScript, streamTokens } from "./answer-script.ts";
import { type Backend, chainLength, pauseMs } from "./backend.ts";
import { importTool, storeUrl } from "./built-package.ts";

/** Streams the mock model's tokens with no framework and no store. */
export const bareBaseline: Backend = {
  async *chat(_threadId, { messages }) {
    const script = readScript(messages.at(-1)!.content);
    if (script.callsTool) await sleep(script.intervalMs);
    yield* streamTokens(script);
  },
};

export async function langGraphBaseline(): Promise<Backend> {
  const { buildGraphs, langGraphBackend } = await import("./langgraph-graphs.ts");
  return langGraphBackend(buildGraphs(await openLangGraphSaver()));
}

export async function createAgentBaseline(): Promise<Backend> {
  const { buildGraphs, langGraphBackend } = await import("./langgraph-graphs.ts");
  const agent = (await import("./langchain-agent.ts")).buildAgent(await openLangGraphSaver());
  return {
    ...langGraphBackend({ ...buildGraphs(), agent }),
    readState: (threadId) => agent.graph.getState({ configurable: { thread_id: threadId } }),
  };
}

async function openLangGraphSaver() {
  const { PostgresSaver } = await importTool("langgraph", "@langchain/langgraph-checkpoint-postgres/dist/index.js");
  const checkpointer = PostgresSaver.fromConnString(storeUrl);
  await checkpointer.setup();
  return checkpointer;
}

/** The AI SDK's own `useChat` route, which stores nothing. */
export async function streamTextBaseline(): Promise<Backend> {
  const { convertToModelMessages, stepCountIs, streamText, tool } = await import("ai");
  const { z } = await import("zod");
  const { providerModel: model } = await import("./provider-model.ts");
  const inputSchema = z.object({ city: z.string() });
  const tools = { weather: tool({ description: "Reports the weather", inputSchema, execute: () => "rain" }) };
  return {
    ...bareBaseline,
    async fetch(incoming) {
      const messages = await convertToModelMessages((await incoming.json()).messages);
      return streamText({ model, tools, messages, stopWhen: stepCountIs(5) }).toUIMessageStreamResponse();
    },
  };
}

interface RestateContext {
  run<T>(name: string, step: () => T): Promise<T>;
  sleep(ms: number): Promise<void>;
  promise(name: string): PromiseLike<unknown> & { resolve(value: unknown): Promise<void> };
}

export async function restateBaseline(): Promise<Backend> {
  const { createEndpointHandler, handlers, service, workflow } = await importTool(
    "restate",
    "@restatedev/restate-sdk/dist/index.js",
  );
  const chain = async (context: RestateContext) => {
    let count = 0;
    while (count < chainLength) count = await context.run(`step${count}`, () => count + 1);
    return count;
  };
  let finishedCount = 0;
  const pause = {
    async run(context: RestateContext, kind: string) {
      await context.run("first", () => "a");
      await (kind === "sleep" ? context.sleep(pauseMs) : context.promise("go"));
      await context.run("last", () => void finishedCount++);
    },
    go: handlers.workflow.shared((context: RestateContext) => context.promise("go").resolve(true)),
  };
  const services = [
    service({ name: "bench", handlers: { chain } }),
    // Restate then suspends the run, as it does in any long wait.
    workflow({ name: "pause", handlers: pause, options: { inactivityTimeout: 200 } }),
  ];
  const server = createServer(createEndpointHandler({ services, logger() {} }));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const uri = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  await postJson(`${process.env.BENCH_RESTATE_ADMIN}/deployments`, { uri });
  return {
    runChain: async () => Number(await postJson(`${storeUrl}/bench/chain`, {})),
    pauses: {
      start: (kind, id) => postJson(`${storeUrl}/pause/${id}/run/send`, kind),
      signal: (id) => postJson(`${storeUrl}/pause/${id}/go`, {}),
      countFinished: () => finishedCount,
    },
  };
}

/** Avoids `fetch`, whose higher CPU cost would count against the baseline. */
async function postJson(url: string, body: unknown): Promise<string> {
  const outgoing = request(url, { method: "POST", headers: { "content-type": "application/json" } });
  const [response] = (await once(outgoing.end(JSON.stringify(body)), "response")) as [IncomingMessage];
  if (response.statusCode! >= 300) throw new Error(`POST ${url} failed: ${await text(response)}`);
  return text(response);
}

export async function dbosBaseline(): Promise<Backend> {
  const { DBOS } = await importTool("dbos", "@dbos-inc/dbos-sdk/dist/src/index.js");
  DBOS.setConfig({ name: "bench", systemDatabaseUrl: storeUrl, logLevel: "error", runAdminServer: false });
  const chain = async () => {
    let count = 0;
    while (count < chainLength) count = await DBOS.runStep(async () => count + 1, { name: `step${count}` });
    return count;
  };
  const workflow = DBOS.registerWorkflow(chain, { name: "chain" });
  await DBOS.launch();
  return { runChain: () => workflow() };
}
