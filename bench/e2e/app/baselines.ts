/** The systems that agentmatic is compared with. */
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import process from "node:process";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { readScript, streamTokens } from "./answer-script.ts";
import { type Backend, chainLength } from "./backend.ts";
import { importTool, storeUrl } from "./built-package.ts";
import { type JobInput, runJob } from "./jobs.ts";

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
  const job = {
    run: (context: RestateContext, input: JobInput) =>
      runJob(input, {
        task: (name, work) => context.run(name, work),
        sleep: (ms) => context.sleep(ms),
        waitForSignal: () => context.promise("go"),
      }),
    go: handlers.workflow.shared((context: RestateContext) => context.promise("go").resolve(true)),
  };
  const services = [
    service({ name: "bench", handlers: { chain } }),
    // Restate then suspends the run, as it does in any long wait.
    workflow({ name: "job", handlers: job, options: { inactivityTimeout: 200 } }),
  ];
  const server = createServer(createEndpointHandler({ services, logger() {} }));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const uri = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  await postJson(`${process.env.BENCH_RESTATE_ADMIN}/deployments`, { uri });
  return {
    runChain: async () => Number(await postJson(`${storeUrl}/bench/chain`, {})),
    jobs: {
      invoke: (input) => postJson(`${storeUrl}/job/${input.id}/run`, input),
      submit: (input) => postJson(`${storeUrl}/job/${input.id}/run/send`, input),
      signal: (id) => postJson(`${storeUrl}/job/${id}/go`, {}),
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
  const steps = {
    task: (name: string, work: () => unknown) => DBOS.runStep(async () => work(), { name }),
    sleep: (ms: number) => DBOS.sleep(ms),
    waitForSignal: () => DBOS.recv("go", 600),
  };
  const job = DBOS.registerWorkflow((input: JobInput) => runJob(input, steps), { name: "job" });
  await DBOS.launch();
  return {
    runChain: () => workflow(),
    jobs: {
      invoke: (input) => DBOS.withNextWorkflowID(input.id, () => job(input)),
      submit: (input) => DBOS.startWorkflow(job, { workflowID: input.id })(input),
      signal: (id) => DBOS.send(id, true, "go"),
    },
  };
}
