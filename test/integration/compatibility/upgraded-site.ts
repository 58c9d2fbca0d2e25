/** A store on which the same graphs run first in release 0.8 and then in this checkout. */
import { Client } from "@langchain/langgraph-sdk";
import { onTestFinished } from "vitest";
import type { AppOptions, EndedRun } from "../../../adapters/app/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import type { NodeContext, NodeRunContext, Saver } from "../../../src/mod.ts";
import { root } from "../../support/imports.ts";
import { checkoutRelease } from "../../support/releases.ts";
import { createReplica } from "../../support/replica.ts";
import { until } from "../../support/wait.ts";
import { loadPublicApi, type PublicApi } from "./checkout.ts";
import { region } from "./sample-app.ts";
import type { AppApi } from "./steps-in-flight.ts";
import { type RawStore, rawStores } from "./store-dumps.ts";

export type Api = AppApi & PublicApi;
export type App = Awaited<ReturnType<Site["start"]>>;
export type Site = Awaited<ReturnType<typeof createSite>>;
/** `hang` and `fail` do so only in release 0.8. */
export type Step = "signal" | "ask" | "sleep" | "hang" | "fail" | "halt";

const entries = [
  ".",
  "./app",
  "./cluster",
  "./langgraph",
  "./node",
  "./postgres",
  "./redis",
  "./s3",
  "./savers",
  "./sqlite",
  "./transfer",
];
export const current = (await loadPublicApi(root, entries)) as Api;
export const released = (await loadPublicApi(checkoutRelease("0.8.0"), entries)) as Api;
export const hourMs = 3_600_000;
/** Runs that hang can take them all, so that further records stay queued. */
const slots = 4;

/** Moves one run along, in either release. */
export class Driver {
  readonly app: App;
  readonly #id: string;
  readonly #log: readonly string[];

  constructor(app: App, id: string, log: readonly string[]) {
    this.app = app;
    this.#id = id;
    this.#log = log;
  }

  send(payload: string, idempotencyKey = payload) {
    const graph = this.#id === "staged" ? this.app.graphs.staged : graphOf(this.app, this.#id);
    return graph.run(this.#id).signal("go", payload, { idempotencyKey });
  }

  async signal(payload: string): Promise<void> {
    await this.#until("signal");
    await this.send(payload);
  }

  /** Repeating an answer repeats its ID. */
  resume(answer: string) {
    return this.app.runs.resume({
      threadId: this.#id,
      answer,
      runId: `${this.#id}-${answer}`,
      context: { user: "sam" },
    });
  }

  async answer(answer: string): Promise<void> {
    await this.#until("answer");
    await this.resume(answer);
  }

  async pauseAt(step: number): Promise<void> {
    await until(() => this.#log.includes(`${this.#id} begins ${step}`), { what: `step ${step} of ${this.#id}` });
    await this.reach("interrupted");
  }

  hang(): Promise<unknown> {
    return until(() => this.#log.includes(`${this.#id} hangs`), { what: `${this.#id} to hang` });
  }

  reach(status: string): Promise<unknown> {
    return until(async () => (await this.app.runs.get(this.#id)).status === status, {
      what: `${this.#id} to be ${status}`,
    });
  }

  untilHeld(id: string): Promise<unknown> {
    return until(async () => (await this.app.runs.get(id)).waiting?.reason === "thread", { what: `${id} to be held` });
  }

  retry = () => this.app.runs.retry(this.#id);
  cancel = () => this.app.runs.cancel(this.#id);

  submitNext(id: string, whenBusy: "hold" | "enqueue" | "reject") {
    return this.app.graphs.job.submit({ id, steps: [] }, { threadId: this.#id, runId: id, user: "mia", whenBusy });
  }

  #until(reason: string): Promise<unknown> {
    const isWaiting = async () => (await this.app.runs.get(this.#id)).waiting?.reason === reason;
    return until(isWaiting, { what: `${this.#id} to wait for its ${reason}`, timeoutMs: 60_000 });
  }
}

function defineJobs(api: Api, log: string[]) {
  const isOld = api !== current;
  const failed = new Set<string>();
  const perform = (id: string, step: Step, ctx: NodeRunContext) => {
    if (step === "signal") return ctx.waitForSignal("go");
    if (step === "ask") return ctx.interrupt("OK?");
    if (step === "sleep") return ctx.sleep(hourMs);
    // A result that cannot be stored halts the run.
    if (step === "halt") return ctx.task(step, () => new Response());
    return ctx.task(step, async () => {
      if (isOld && step === "hang") await new Promise(() => log.push(`${id} hangs`));
      if (!isOld || step === "hang" || failed.has(id)) return "done";
      failed.add(id);
      throw new Error("The service is down.");
    });
  };
  const body = async ({ id, steps }: { id: string; steps: readonly Step[] }, ctx: NodeRunContext) => {
    const values: unknown[] = [];
    for (const [index, step] of [...steps, undefined].entries()) {
      await ctx.task("begin", () => log.push(`${id} begins ${index}`));
      if (step) values.push(await perform(id, step, ctx));
    }
    return values;
  };
  const cleanup = async (_state: unknown, _info: unknown, ctx: NodeContext) => {
    if (ctx.runId === "slow-cleanup") {
      await ctx.task("release", () => log.push(`${ctx.runId} releases`));
      await ctx.task("refund", () => log.push(`${ctx.runId} refunds`) && isOld && new Promise(() => {}));
    }
    log.push(`${ctx.runId} cleans up`);
  };
  const State = api.Annotation.Root({
    wait: api.Annotation<Step>(),
    first: api.Annotation<unknown>(),
    last: api.Annotation<unknown>(),
  });
  const staged = new api.StateGraph(State)
    .addNode("pause", async ({ wait }, ctx) => ({ first: await perform("staged", wait, ctx) }))
    .addNode("prepare", () => void log.push("staged prepares"))
    .addNode("work", async (_, ctx) => {
      await ctx.task("charge", () => log.push("staged charges"));
      await perform("staged", "hang", ctx);
      await ctx.task("ship", () => log.push("staged ships"));
      return { last: ctx.interrupt("OK?") };
    })
    .addEdge(api.START, "pause")
    .addEdge("pause", "prepare")
    .addEdge("prepare", "work")
    .compile({ name: "staged" });
  return { job: api.workflow("job", body), guarded: api.workflow({ name: "guarded", cleanup }, body), staged };
}

/** A cleanup handler would keep the other runs from being retried. */
export function graphOf(app: App, id: string) {
  return /^cancelled|cleanup$/.test(id) ? app.graphs.guarded : app.graphs.job;
}

export async function createSite(kind: string, isEncrypted = false) {
  const cleanup = new AsyncDisposableStack();
  onTestFinished(() => cleanup.disposeAsync());
  const raw: RawStore = await rawStores[kind]!(cleanup);
  const [log, ends]: [string[], EndedRun[]] = [[], []];
  const stops: (() => Promise<void>)[] = [];
  const stop = async () => {
    for (const close of stops.splice(0).reverse()) await close();
  };
  cleanup.defer(stop);
  const wrap = (saver: Saver, api = current) =>
    isEncrypted ? api.encrypted(saver, { keys: api.KeyRing.parse(`k1:${btoa("k".repeat(32))}`) }) : saver;
  const open = (api: Api, wraps = true) => {
    const saver = raw.open(api);
    stops.push(() => saver.close());
    return wraps ? wrap(saver, api) : saver;
  };
  const common = { region, takeoverMs: 900, logger: { log() {} } };
  const start = async (api: Api, options: Omit<AppOptions, "graphs"> = {}) => {
    const onRunEnd = (run: EndedRun) => api === current && ends.push(run);
    const graphs = defineJobs(api, log);
    const app = createReplica({ ...common, graphs, store: open(api), slots, onRunEnd, ...options }, api.createApp);
    stops.push(() => app.close({ drainMs: 0 }));
    await app.start();
    return app;
  };
  /** Starts a worker and the LangGraph API, and returns a client. */
  const serve = async (api: Api, graph: ReturnType<Api["fromLangGraph"]>) => {
    const graphs = [graph];
    const worker = await api.serveWorker({ listen: "127.0.0.1:0", graphs, region, store: open(api) });
    stops.push(() => worker.close({ drainMs: 0 }));
    const address = formatAddress(worker.address);
    const config = new api.ClusterConfig({ ...common, topology: "coordinator-worker", workers: [address] });
    const handler = api.langGraphFetch(config.coordinator(open(api)), { access: "open", graphs });
    stops.push(() => config.close());
    const fetch: typeof globalThis.fetch = (url, init) => handler(new Request(url, init));
    return new Client({ apiUrl: `http://${address}`, apiKey: null, callerOptions: { fetch, maxRetries: 0 } });
  };
  /** Leaves a SQLite store as a kill would, by undoing the shutdown's writes. */
  const kill = async () => {
    const dump = await raw.dump();
    await stop();
    await raw.restore(dump);
  };
  return { raw, log, ends, open, wrap, start, serve, stop, kill, close: () => cleanup.disposeAsync() };
}
