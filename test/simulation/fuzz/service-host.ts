/** Serves the real APIs over an in-process coordinator and worker, without sockets. */
import type { Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-web";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import type { Dialer } from "../../../src/run/worker-protocol-types.ts";
import { createRunsApp } from "../../../src/server/http/create-runs-app.ts";
import { rpcFetch } from "../../../src/server/rpc/fetch-handler.ts";
import { runClient } from "../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../src/server/rpc/runs/routes.ts";
import { workerClient } from "../../../src/server/rpc/worker/client.ts";
import { workerRoutes } from "../../../src/server/rpc/worker/routes.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { valueToJson } from "../../../src/storage/checkpoint/codec/to-lossy-json.ts";
import { until } from "../../support/wait.ts";

export interface RecordedRequest {
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
}

const talk = new StateGraph({ text: Annotation<unknown>(), answer: Annotation<unknown>() })
  .addNode("hear", ({ text }, { stream }) => {
    stream("a word");
    return { text: [text] };
  })
  .addNode("ask", (_state, { interrupt }) => ({ answer: interrupt("well?") }))
  .addEdge(START, "hear")
  .addConditionalEdges("hear", ({ text }) => (JSON.stringify(text) === '["ask"]' ? "ask" : "__end__"), [
    ...["ask", "__end__"],
  ])
  .plan({ name: "talk" });

type Connection = ReturnType<Dialer["dial"]>;

const ports: Ports = { ...systemPorts, logger: { log: () => {} } };
const origin = "http://app.test";

export class ServiceHost {
  /** The exceptions that clients see only as "internal error". */
  readonly faults: unknown[] = [];
  readonly #worker: Worker;
  readonly #coordinator: CoordinatorCore;
  readonly #runs: RunsService;
  readonly #handlers: readonly ((request: Request) => Promise<Response> | undefined)[];

  private constructor(worker: Worker, saver: MemorySaver) {
    this.#worker = worker;
    const { endpoint } = worker;
    const dial = (): Connection => ({
      describe: (signal) => endpoint.describe(signal),
      link: (inbound, signal) => endpoint.link(inbound, signal),
      execute: (run, signal) => endpoint.execute(run, signal),
      close: async () => {},
    });
    this.#coordinator = new CoordinatorCore({ saver, ports, workers: ["here"], dialer: { dial } });
    this.#runs = new RunsService(this.#coordinator);
    const onError = (thrown: unknown) => void this.faults.push(thrown);
    const app = createRunsApp(this.#runs, { onError });
    this.#handlers = [
      rpcFetch(runRoutes(this.#runs, { onError })),
      rpcFetch(workerRoutes(worker.endpoint, { onError, toJson: valueToJson })),
      async (request) => await app.fetch(request),
    ];
  }

  static async open(): Promise<ServiceHost> {
    const saver = new MemorySaver();
    const worker = new Worker({ graphs: [talk], saver, ports, slots: 16 });
    await worker.start();
    const host = new ServiceHost(worker, saver);
    await host.#coordinator.connect();
    await until(async () => (await host.#runs.workers()).workers.some(({ healthy }) => healthy), {
      what: "the worker",
    });
    return host;
  }

  async fetch(request: Request): Promise<Response> {
    for (const handler of this.#handlers) {
      const response = handler(request);
      if (response) return await response;
    }
    throw new Error("No handler matched the request.");
  }

  async send({ method, path, headers, body }: RecordedRequest, signal: AbortSignal): Promise<Response> {
    const init = method === "GET" || method === "DELETE" ? {} : { body: body as BodyInit };
    return await this.fetch(new Request(origin + path, { method, headers, signal, ...init }));
  }

  async close(): Promise<void> {
    this.#runs.close();
    await this.#coordinator.close();
    await this.#worker.close();
  }
}

/** Records valid requests in every protocol, to use as the seed corpus. */
export async function recordRequests(): Promise<RecordedRequest[]> {
  const host = await ServiceHost.open();
  const sent: RecordedRequest[] = [];
  const recording = async (input: RequestInfo | URL, init?: RequestInit) => {
    const request = new Request(input, init);
    const { pathname, search } = new URL(request.url);
    const body = new Uint8Array(await request.clone().arrayBuffer());
    sent.push({ method: request.method, path: pathname + search, headers: Object.fromEntries(request.headers), body });
    return await host.fetch(request);
  };
  const transports: Transport[] = [
    createConnectTransport({ baseUrl: origin, useBinaryFormat: true, fetch: recording }),
    createConnectTransport({ baseUrl: origin, useBinaryFormat: false, fetch: recording }),
    createGrpcWebTransport({ baseUrl: origin, fetch: recording }),
  ];
  for (const [index, transport] of transports.entries()) {
    await useRuns(runClient(transport), `r${index}`);
    const run = { type: "new", runId: "", threadId: "", graph: "talk", maxSteps: 9, events: [] } as const;
    const frames = workerClient(transport).execute(
      { ...run, input: { text: "hi" }, context: { correlationId: "c" } },
      new AbortController().signal,
    );
    for await (const _frame of frames);
  }
  await useHttp(async (method, path, body) => {
    const init = { method, headers: { "content-type": "application/json" } };
    const response = await recording(
      origin + path,
      body === undefined ? init : { ...init, body: JSON.stringify(body) },
    );
    await response.text();
  });
  await host.close();
  if (host.faults.length > 0) throw host.faults[0];
  return sent;
}

async function useRuns(runs: RunsApi, runId: string): Promise<void> {
  const threadId = `t-${runId}`;
  const settings = { durability: "sync", maxConcurrency: 2, context: { a: [1, null] } } as const;
  const context = { caller: "me", correlationId: "c" };
  const options = {
    priority: "high",
    whenBusy: "enqueue",
    deadlineMs: 60_000,
    maxSteps: 20,
    events: ["updates"],
  } as const;
  await runs.submit({ graph: "talk", runId, threadId, input: { text: "ask" }, settings, context, ...options });
  await runs.wait(runId);
  for await (const _frame of runs.join(runId, { events: ["updates", "values"] }));
  const { runId: next } = await runs.resume({ threadId, answer: { any: ["thing", 1.5] } });
  await runs.wait(next, { encoded: true });
  await runs.get(runId);
  await runs.list({ statuses: ["succeeded"], threadId, limit: 10 });
  const { checkpointId } = await runs.getState({ threadId });
  await runs.getHistory({ threadId, limit: 5 });
  await runs.updateState({ threadId, values: { text: "new" }, asNode: "hear" });
  await runs.fork({ threadId, checkpointId, newThreadId: `f-${runId}` });
  await runs.threads({ limit: 3 });
  await runs.cancel(next);
  await runs.putSchedule({
    scheduleId: `s-${runId}`,
    cron: "0 7 * * *",
    timeZone: "Europe/Berlin",
    run: { graph: "talk" },
  });
  await runs.schedules();
  await runs.deleteSchedule(`s-${runId}`);
  await runs.workers();
}

async function useHttp(send: (method: string, path: string, body?: unknown) => Promise<void>): Promise<void> {
  const run = { graph: "talk", runId: "h", threadId: "th", input: { text: "ask" }, priority: "low" };
  await send("POST", "/runs", { ...run, context: { caller: "me" }, settings: { maxConcurrency: 2 }, maxSteps: 20 });
  await send("GET", "/runs/h/result?on_disconnect=continue");
  await send("GET", "/runs/h/events?events=updates,custom&after=");
  await send("POST", "/threads/th/resume", { answer: "fine", whenBusy: "enqueue" });
  await send("GET", "/runs?status=succeeded&thread=th&limit=5");
  await send("GET", "/threads/th/history?limit=5");
  await send("POST", "/threads/th/state", { values: { text: 1 }, asNode: "hear" });
  await send("POST", "/threads/th/fork", { newThreadId: "tf" });
  await send("PUT", "/schedules/s", { atMs: 8_000_000_000_000, run: { graph: "talk", input: {} } });
  await send("GET", "/threads?limit=2");
  await send("DELETE", "/schedules/s");
}
