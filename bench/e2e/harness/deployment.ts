import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { root } from "../../../scripts/command.ts";
import { freeAddresses, freePort } from "../../../test/support/free-port.ts";
import { type Child, start } from "../../../test/support/process.ts";
import { type RuntimeName, runtimes } from "../../../test/support/runtimes.ts";
import type { AppName } from "../app/server.ts";
import { ChatClient, type Protocol } from "./chat-client.ts";
import { MeteringProxy } from "./metering-proxy.ts";
import { cpuTimeMs } from "./process-stats.ts";
import { readCounters } from "./read-counters.ts";
import { type Row, sum } from "./report.ts";
import { type Store, type StoreKind, startStore } from "./stores.ts";

export interface System {
  /** `serve` is the command `agentmatic serve`, and `dev` is LangGraph's in-memory development server. */
  readonly app: AppName | "serve" | "dev";
  readonly protocol?: Protocol;
  /** Whether the agent calls the model server through a real provider package. Otherwise its model is a mock object. */
  readonly provider?: boolean;
  /** Whether a chain's steps are the tasks of one workflow, as Restate's and DBOS's are. Otherwise they are nodes. */
  readonly tasks?: boolean;
  /** Whether each of those tasks returns 10 kB of rows, which its caller gets as a copy. */
  readonly largeResults?: boolean;
  readonly deepAgent?: boolean;
  readonly workers?: number;
  /** The workers' runtime. The application always runs on Node. */
  readonly runtime?: RuntimeName;
  readonly store?: StoreKind;
  readonly encrypted?: boolean;
  /** The system of the same workload that this one is compared with. */
  readonly peer?: string;
  /** Whether it needs a feature that the previous release lacks, so that `--against` leaves it out. */
  readonly isNew?: boolean;
  /** The folder of the package to run in place of this tree's, from `--against`. */
  readonly release?: string;
  /** Whether to count promises, allocated bytes and statements in place of CPU time, which counting distorts. */
  readonly counts?: boolean;
  /** Multiplies the number of runs in the workloads of steps and jobs, from `--scale`. */
  readonly scale?: number;
  /** Selects the cases of `features` to measure by their names, from `--cases`. */
  readonly cases?: RegExp;
}

/** A store, workers and an application, as separate processes with default flags. */
export interface Deployment extends AsyncDisposable {
  readonly url: string;
  readonly client: ChatClient;
  readonly store: Store;
  readonly app: Child;
  readonly workers: readonly Child[];
  readonly workerStartMs: number;
  /** Counts the store's requests, if the system has `counts`. */
  readonly meter: MeteringProxy | undefined;
}

const appFolder = join(import.meta.dirname, "../app");
const graphModules: Partial<Record<System["app"], string>> = {
  features: "feature-jobs.ts",
  hosted: "hosted-graphs.ts",
  serve: "langgraph.json",
  turn: "turn-route.ts",
};
const startTimeout = { timeoutMs: 120_000 };

export async function deploy(
  system: System,
  proxies: { store?: MeteringProxy; workers?: MeteringProxy } = {},
): Promise<Deployment> {
  await using cleanup = new AsyncDisposableStack();
  const folder = cleanup.adopt(mkdtempSync(join(tmpdir(), "agentmatic-bench-")), (path) =>
    rmSync(path, { recursive: true }),
  );
  const store = await startStore(system.store ?? "postgres", folder, cleanup);
  const isMetered = system.counts && system.store !== "sqlite";
  const meter = proxies.store ?? (isMetered ? new MeteringProxy() : undefined);
  const env: Record<string, string> = {
    LANGSMITH_TRACING: "false",
    ...store.env,
    AGENTMATIC_STORE: (await meter?.intercept(store.url)) ?? store.url,
  };
  const launch = async (cmd: string, args: readonly string[], readyLine: RegExp) => {
    const child = cleanup.adopt(await start(cmd, args, { env, cwd: appFolder }), stopProcess);
    await child.line(readyLine, startTimeout);
    return child;
  };

  const packageFolder = system.release ?? root;
  if (system.release) env.BENCH_RELEASE = system.release;
  if (system.counts) env.NODE_OPTIONS = "--import=./counters.ts";
  if (system.deepAgent) env.BENCH_DEEP_AGENT = "true";
  if (system.encrypted) env.AGENTMATIC_ENCRYPTION_KEYS = `bench:${randomBytes(32).toString("base64")}`;
  if (system.tasks) env.BENCH_TASKS = system.largeResults ? "large" : "1";
  if (system.provider) {
    const modelPort = await freePort();
    await launch(process.execPath, ["model-server.ts", `${modelPort}`], /^ready$/);
    env.BENCH_MODEL_URL = `http://127.0.0.1:${modelPort}`;
  }

  const addresses = await freeAddresses(system.workers ?? 0);
  const runtime = runtimes().find(({ name }) => name === (system.runtime ?? "node"))!;
  const graphs = join(appFolder, graphModules[system.app] ?? "native-graphs.ts");
  const startMs = performance.now();
  const workers = await Promise.all(
    addresses.map((address, index) => {
      const flags = ["--listen", address, "--metrics", "127.0.0.1:0", "--graphs", graphs];
      if (system.app === "raft") flags.push("--peers", addresses.join(), "--data-dir", join(folder, `peer-${index}`));
      const { cmd, args } = runtime.command([join(packageFolder, "dist/bin/agentmatic-worker.js"), ...flags]);
      return launch(cmd, args, / on 127\.0\.0\.1:/);
    }),
  );
  const workerStartMs = performance.now() - startMs;

  const port = await freePort();
  const links = await Promise.all(addresses.map((address) => proxies.workers?.intercept(address) ?? address));
  const serveFlags = ["--listen", `127.0.0.1:${port}`, "--workers", links.join(), "--max-client-connections", "4000"];
  const launchApp = () => {
    if (system.app === "dev") return launch(process.execPath, ["dev-server.ts", `${port}`, folder], /^ready$/);
    if (system.app !== "serve")
      return launch(process.execPath, ["server.ts", system.app, `${port}`, ...links], /^ready$/);
    const command = [join(packageFolder, "dist/bin/agentmatic.js"), "serve", ...serveFlags];
    return launch(process.execPath, command, new RegExp(`127.0.0.1:${port}`));
  };
  const app = await launchApp();
  const url = `http://127.0.0.1:${port}`;
  const client = new ChatClient(url, system.protocol ?? "compact", system.app === "dev" ? "" : "/langgraph");
  cleanup.defer(() => client.disconnect());
  const resources = cleanup.move();
  return {
    url,
    client,
    store,
    app,
    workers,
    workerStartMs,
    meter: system.counts ? (meter ?? new MeteringProxy()) : undefined,
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}

async function stopProcess(child: Child): Promise<void> {
  if (child.exitStatus) console.error(`A process exited early:\n${child.output}`);
  await child.kill();
}

/** Runs `work`, and returns its results with the CPU milliseconds that each operation cost, or its counts. The load generator is not counted. */
export async function measureCpu<T>(
  { app, workers, store, meter }: Deployment,
  work: () => Promise<T[]>,
  operations?: number,
): Promise<{ results: T[]; cpu: Row }> {
  const sample = async () => (meter ? await readCounts([app, ...workers], meter) : readCpu(app, workers, store));
  const before = await sample();
  const results = await work();
  const used = Object.entries(await sample()).map(([column, total]) => [
    column,
    (total - before[column]!) / (operations ?? results.length),
  ]);
  return { results, cpu: Object.fromEntries(used) };
}

function readCpu(app: Child, workers: readonly Child[], store: Store): Record<string, number> {
  const used = [[app], workers, [store]].map((group) => sum(group.map(({ pid }) => (pid ? cpuTimeMs(pid) : 0))));
  return { "CPU ms": sum(used), app: used[0]!, workers: used[1]!, store: used[2]! };
}

async function readCounts(processes: readonly Child[], meter: MeteringProxy): Promise<Record<string, number>> {
  const counters = await Promise.all(processes.map(readCounters));
  return {
    promises: sum(counters.map(({ promises }) => promises)),
    "KiB allocated": sum(counters.map(({ bytes }) => bytes)) / 1024,
    statements: meter.requests,
  };
}
