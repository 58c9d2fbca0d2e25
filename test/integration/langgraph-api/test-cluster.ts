/** A worker and any number of API replicas on one in-memory store. Clients reach a replica without a socket. */
import { Client } from "@langchain/langgraph-sdk";
import { ClusterConfig, type ClusterOptions } from "../../../adapters/cluster/mod.ts";
import {
  type LangGraphFetchOptions,
  langGraphFetch,
} from "../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import * as referenceGraphs from "./reference-graphs.ts";

export interface Api {
  readonly fetch: typeof fetch;
  client(headers?: Record<string, string>): Client;
  request(path: string, init?: RequestInit): Promise<Response>;
}

export interface TestCluster {
  readonly saver: MemorySaver;
  replica(
    options?: Partial<LangGraphFetchOptions>,
    cluster?: Pick<ClusterOptions, "residency" | "ports" | "webhooks">,
  ): Api;
  close(): Promise<void>;
}

// biome-ignore lint/suspicious/noExplicitAny: The tests inspect wire data of many shapes.
export type Wire = any;

export async function startCluster(moreGraphs: LangGraphFetchOptions["graphs"] = [], zone = ""): Promise<TestCluster> {
  const graphs = [
    ...Object.entries(referenceGraphs).map(([name, graph]) => fromLangGraph(graph, { name })),
    ...moreGraphs,
  ];
  const store = new MemoryStore();
  const region = "eu-west-1";
  const openSaver = () => new MemorySaver({ store, zone, region });
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs, region, store: openSaver() });
  const configs: ClusterConfig[] = [];
  return {
    saver: openSaver(),
    replica(options, cluster) {
      const config = new ClusterConfig({
        topology: "coordinator-worker",
        region,
        workers: [formatAddress(worker.address)],
        ...cluster,
      });
      configs.push(config);
      const handler = langGraphFetch(config.coordinator(openSaver()), {
        access: "open",
        graphs,
        basePath: "/langgraph",
        ...options,
      });
      return connect(`http://${formatAddress(worker.address)}/langgraph`, (url, init) =>
        handler(new Request(url, init)),
      );
    },
    async close() {
      for (const config of configs) await config.close();
      await worker.close({ drainMs: 0 });
    },
  };
}

export function connect(apiUrl: string, send: typeof fetch): Api {
  return {
    fetch: send,
    client: (defaultHeaders = {}) =>
      new Client({ apiUrl, apiKey: null, defaultHeaders, callerOptions: { fetch: send, maxRetries: 0 } }),
    request: (path, init) => send(apiUrl + path, init),
  };
}

export function post(body: object, headers: Record<string, string> = {}): RequestInit {
  return { method: "POST", body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers } };
}

export function userInput(content: string): { messages: object[] } {
  return { messages: [{ type: "human", content }] };
}

export async function collect(
  items: AsyncIterable<unknown>,
  isLast: (item: Wire) => boolean = () => false,
): Promise<Wire[]> {
  const all: unknown[] = [];
  for await (const item of items) if (all.push(item) && isLast(item)) break;
  return all;
}

/** Subscribes to a thread with protocol v2. */
export async function subscribe(
  api: Api,
  threadId: string,
  filter: object = {},
  headers: Record<string, string> = {},
): Promise<AsyncIterable<Wire>> {
  const channels = ["values", "updates", "checkpoints", "messages", "tools", "custom", "lifecycle", "input"];
  return readEvents(await api.request(`/threads/${threadId}/stream/events`, post({ channels, ...filter }, headers)));
}

export function isRunEnd({ method, params }: Wire): boolean {
  return method === "lifecycle" && params.namespace.length === 0 && params.data.event !== "running";
}

async function* readEvents({ body }: Response): AsyncGenerator<Wire> {
  let rest = "";
  for await (const text of body!.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split("\n");
    rest = lines.pop()!;
    for (const line of lines) if (line.startsWith("data: ")) yield JSON.parse(line.slice("data: ".length));
  }
}
