/** An encrypted EU store, workers in the EU and the US, and an application replica that serves every entry point. */

import { AsyncLocalStorage } from "node:async_hooks";
import { Auth } from "@langchain/langgraph-sdk/auth";
import { onTestFinished } from "vitest";
import { ClusterConfig, langGraphFetch, parseTokens, serveRuns, tokenAccess } from "../../../adapters/cluster/mod.ts";
import { UpstashSaver } from "../../../adapters/redis/upstash.ts";
import { MemorySaver, type Saver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { ambientRun } from "../../../src/run/residency/ambient-run.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { readThreadRuns } from "../../../src/storage/waits/thread-runs/read-current-run.ts";
import { type RecordingServer, startRecordingServer } from "../../support/network/recording-server.ts";
import type { Wire } from "../langgraph-api/test-cluster.ts";
import { startEdgeWorker, type UpstashSettings } from "./edge-platform.ts";
import { type Endpoint, startProxy, startWorker } from "./loopback.ts";
import { RefundWork, type WorkPlan } from "./refund-work.ts";
import { threadId } from "./stock-clients.ts";

export const tenant = "acme";
/** The customer who submits the work, and a member of staff. */
export const [owner, staff] = ["ilse", "sam"];
export const context = { customer: "c-17" };
export const token = "acme-0123456789abcdef";
export const region = "eu-west-1";
/** A node finds its own worker by the region. A scenario can kill all but one. */
export const workerRegions = ["eu-central-1", "eu-north-1", "eu-west-3"];

const secret = btoa("0123456789abcdef".repeat(2));
const keys = KeyRing.parse(`k1:${secret}`);
const tokens = `acme-app ${token} read,run ${tenant} eu`;
const access = tokenAccess(parseTokens(tokens));
const auth = new Auth().authenticate(({ headers }) => ({ identity: headers.get("x-user")!, permissions: [] }));

/** The options with which the application itself does what the tenant's token does for remote clients. */
export function actingFor(user: string) {
  return { threadId: `${tenant}/${threadId}`, caller: tenant, user, residency: "eu" };
}

interface Replica {
  readonly graph: Wire;
  readonly runs: ReturnType<ClusterConfig["coordinator"]>["runs"];
  readonly address: Awaited<ReturnType<typeof serveRuns>>["address"];
  handle(request: Request): Promise<Response>;
  close(): Promise<void>;
}

export class Deployment {
  readonly plan: WorkPlan;
  readonly work: RefundWork;
  replica!: Replica;
  /** The load balancer in front of the runs API. */
  balancer!: Endpoint;
  /** The load balancer in front of workerd, if the deployment has an Upstash store. */
  edge: Endpoint | undefined;
  webhookReceiver!: RecordingServer;
  /** Set by an entry point whose own process executes the runs. */
  killOwnWorker: (() => void) | undefined;
  readonly #store = new MemoryStore();
  readonly #workers = new Map<string, Endpoint>();
  readonly #upstash: UpstashSettings | undefined;
  readonly saver: Saver;

  constructor(plan: WorkPlan, upstash?: UpstashSettings) {
    this.#upstash = upstash && { ...upstash, region };
    this.saver = this.#openSaver();
    this.plan = plan;
    // A replica that was started inside a node would inherit that node's async context.
    const inTest = AsyncLocalStorage.snapshot();
    this.work = new RefundWork(plan, {
      killWorker: () =>
        new Promise(() => {
          if (this.killOwnWorker) inTest(this.killOwnWorker);
          else this.#workers.get(ambientRun()!.region)!.kill();
        }),
      replaceReplica: () => inTest(() => this.#replaceReplica()),
    });
  }

  async startCluster(): Promise<void> {
    const kills = this.plan.stages.flat(2).filter((name) => name === "worker-kill").length;
    const graphs = this.work.workerGraphs();
    for (const region of ["us-east-1", ...workerRegions.slice(0, kills + 1)])
      this.#workers.set(region, await startWorker({ graphs, region, store: this.#openSaver() }));
    this.webhookReceiver = await startRecordingServer();
    onTestFinished(async () => await this.webhookReceiver[Symbol.asyncDispose]());
    this.replica = await this.#startReplica();
    onTestFinished(() => this.replica.close());
    this.balancer = await startProxy(() => this.replica.address);
    if (!this.#upstash) return;
    const workers = [...this.#workers.values()].map(({ address }) => `http://${address}`);
    const settings = { store: this.#upstash, keys: `k1:${secret}`, tokens, region, workers, webhooks: this.webhooks };
    this.edge = await startEdgeWorker(settings);
  }

  /** The workers that `startCluster` has started. */
  get workerAddresses(): string[] {
    return [...this.#workers.values()].map(({ address }) => address);
  }

  /** Sends a signed-in user's requests to the current replica's chat and LangGraph handlers. */
  fetchAs(user: string): typeof fetch {
    return (url, init) => {
      const request = new Request(url, init);
      request.headers.set("x-api-key", token);
      request.headers.set("x-user", user);
      return this.replica.handle(request);
    };
  }

  /** Returns the thread's records in admission order. */
  async storedRuns(): Promise<RunRecord[]> {
    return (await readThreadRuns(this.saver, actingFor(owner).threadId)).sort((a, b) => a.ticket - b.ticket);
  }

  /** Returns the child runs, at any depth. */
  async childRuns(): Promise<RunRecord[]> {
    return (await this.saver.listRuns({ limit: 1_000 })).filter(({ spec }) => spec.parent);
  }

  /** Returns the submitted run's ID as the tenant knows it. */
  async submittedId(): Promise<string> {
    return (await this.storedRuns())[0]!.spec.runId.replace(`${tenant}/`, "");
  }

  get webhooks() {
    const { host } = this.webhookReceiver;
    return { secret: `whsec_${secret}`, hosts: [host], regions: { [host]: region } };
  }

  #openSaver(): Saver {
    const saver = this.#upstash ? new UpstashSaver(this.#upstash) : new MemorySaver({ store: this.#store, region });
    return encrypted(saver, { keys });
  }

  async #replaceReplica(): Promise<void> {
    const [next, previous] = [await this.#startReplica(), this.replica];
    this.replica = next;
    this.balancer.disconnect();
    this.edge?.disconnect();
    await previous.close();
  }

  async #startReplica(): Promise<Replica> {
    const checkpointer = this.#openSaver();
    const cluster = new ClusterConfig({
      topology: "coordinator-worker",
      workers: this.workerAddresses,
      region,
      takeoverMs: 300,
      ports: systemPorts,
      webhooks: this.webhooks,
    });
    const coordinator = cluster.coordinator(checkpointer);
    const graph = this.work.compile({ checkpointer, cluster });
    const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, access });
    const api = langGraphFetch(coordinator, {
      graphs: [graph],
      basePath: "/langgraph",
      access,
      auth,
      disable: ["store"],
    });
    const authorize = ({ request }: { request: Request }) =>
      request.headers.get("x-user") === owner ? { ...actingFor(owner), context } : { ...actingFor(staff), staff: true };
    const chat = this.plan.engine === "native" && chatHandler(graph, { authorize });
    return {
      graph,
      runs: coordinator.runs,
      address: server.address,
      handle: (request) => (chat && request.url.includes("/api/chat") ? chat : api)(request),
      close: () => server.close().then(() => cluster.close({ drainMs: 0 })),
    };
  }
}
