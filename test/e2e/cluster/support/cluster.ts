/** A cluster of real processes for one test: a store, workers, coordinators in this process. */
import { readFileSync } from "node:fs";
import { mkdir, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { ClusterConfig, type ClusterOptions, Coordinator } from "../../../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import { lockHolders, SqliteSaver, stuckHolders } from "../../../../adapters/sqlite/mod.ts";
import type { Saver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { bundled, isBundled } from "../../../support/bundle.ts";
import { freePort } from "../../../support/free-port.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { type Child, start } from "../../../support/process.ts";
import { waitForWorker } from "../../../support/readiness.ts";
import { sharedRedis } from "../../../support/redis.ts";
import { snapshotFlags } from "../../../support/runtimes/startup-snapshot.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { createBucket, sharedUrl } from "../../../support/s3.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import type { ChildOptions } from "./coordinator-child.ts";
import { checkDurability, readStoredRuns, readStoredTasks, type Verdict } from "./durability-checker.ts";
import { ExecutionLogReader, type ExecutionMark, executionLogVariable, type NodeStart } from "./execution-log.ts";

export type StoreKind = "sqlite" | "postgres" | "redis" | "s3";
export const everyStore: readonly StoreKind[] = ["sqlite", "postgres", "redis"];
/** The stores for scenarios that work the same way on all of them. Only a long run covers all. */
export const storeKinds: readonly StoreKind[] = isLong ? everyStore : ["postgres"];
/** The stores for the scenarios that the guarantee rests on. */
export const mainStoreKinds: readonly StoreKind[] = isLong ? everyStore : ["sqlite", "postgres"];

const savers = { sqlite: SqliteSaver, postgres: PostgresSaver, redis: RedisSaver, s3: S3Saver };

const root = join(import.meta.dirname, "../../../..");
const workerFile = join(root, "bin", "agentmatic-worker.ts");
const coordinatorFile = join(import.meta.dirname, "coordinator-child.ts");
const graphsFile = join(import.meta.dirname, "../graphs.ts");
const startTimeoutMs = 90_000;
const silentPorts = { ...systemPorts, logger: { log: () => {} } };

export interface WorkerOptions {
  /** `127.0.0.1:PORT`. Defaults to a free port. */
  readonly listen?: string;
  readonly slots?: number;
  readonly region?: string;
  readonly drainMs?: number;
  readonly leaseMs?: number;
  readonly busyMs?: number;
  /** For example `200M`. */
  readonly maxMemory?: string;
  /** The number of worker processes that share the port. Defaults to one. */
  readonly processes?: number;
  /** The worker's entry file. Defaults to the bundle on Node and to the sources on other runtimes. */
  readonly program?: string;
  /** The graphs module to serve. Defaults to `graphs.ts`. */
  readonly graphs?: string;
  readonly env?: Record<string, string>;
  /** An alternative URL for the cluster's store, such as a proxy's. */
  readonly store?: string;
  /** A wrapper command, such as `nice`. */
  readonly wrapper?: readonly string[];
  /** Extra command-line flags. */
  readonly flags?: readonly string[];
  /** Defaults to Node. */
  readonly runtime?: Runtime;
}

export interface WorkerProcess {
  readonly child: Child;
  readonly pid: number;
  /** Its random incarnation id. */
  readonly id: string;
  readonly address: string;
  readonly metrics: string;
}

export class Cluster {
  readonly kind: StoreKind;
  readonly folder: string;
  readonly url: string;
  /** The test's own connection to the store. */
  readonly saver: Saver;
  readonly executionLog: ExecutionLogReader;
  readonly workers: WorkerProcess[] = [];
  /** Runs whose admission was acknowledged. */
  readonly accepted: string[] = [];
  /** The executions collected by `recordStoredTasks`. */
  readonly storedTasks: ExecutionMark[] = [];
  readonly #savers: Saver[] = [];
  readonly #coordinators: Coordinator[] = [];
  readonly #children: Child[] = [];

  private constructor(kind: StoreKind, folder: string, url: string) {
    this.kind = kind;
    this.folder = folder;
    this.url = url;
    this.saver = this.openStore();
    this.executionLog = new ExecutionLogReader(join(folder, "execution-log"));
  }

  static async open(kind: StoreKind, options: { region?: string; url?: string } = {}): Promise<Cluster> {
    const folder = await mkdtemp(join(tmpdir(), "agentmatic-cluster-"));
    await mkdir(join(folder, "execution-log"));
    const url = new URL(options.url ?? (await freshUrl(kind, folder)));
    if (options.region) url.searchParams.set(kind === "sqlite" ? "region" : "agentmatic_region", options.region);
    const cluster = new Cluster(kind, folder, url.href);
    await cluster.saver.setup();
    return cluster;
  }

  openStore(url = this.url): Saver {
    const saver = savers[this.kind].fromUrl(url);
    this.#savers.push(saver);
    return saver;
  }

  /** The SQLite file. */
  get path(): string {
    return join(this.folder, "store.db");
  }

  async startWorker(options: WorkerOptions = {}): Promise<WorkerProcess> {
    const {
      // Tests restart workers at the same address. Several processes need a port each, so they choose their own.
      listen = `127.0.0.1:${options.processes === undefined ? await freePort() : 0}`,
      slots = 16,
      program = workerFile,
      graphs = graphsFile,
      store = this.url,
      env = {},
      wrapper,
      flags: extraFlags = [],
      runtime,
      ...others
    } = options;
    const { region, drainMs, leaseMs, busyMs, maxMemory, processes } = others;
    const args = ["--listen", listen, "--metrics", "127.0.0.1:0", "--graphs", graphs, "--store", store, ...extraFlags];
    const flags = {
      slots,
      region,
      "drain-ms": drainMs,
      "lease-ms": leaseMs,
      "busy-ms": busyMs,
      "max-memory": maxMemory,
      processes,
    };
    for (const [name, value] of Object.entries(flags)) {
      if (value !== undefined) args.push(`--${name}`, String(value));
    }
    const child = await this.spawn([program, ...args], env, wrapper, runtime);
    // A multi-process worker needs twice as long, because it starts one process first to validate the settings.
    const timeoutMs = startTimeoutMs * (processes === undefined ? 1 : 2);
    const { address, metrics, id } = await waitForWorker(child, { timeoutMs });
    const worker = { child, pid: child.pid, id, address, metrics };
    this.workers.push(worker);
    return worker;
  }

  startWorkers(count: number, options: WorkerOptions = {}): Promise<WorkerProcess[]> {
    return Promise.all(Array.from({ length: count }, () => this.startWorker(options)));
  }

  /** Spawns a process that is killed when the cluster closes. */
  async spawn(
    scriptArgs: readonly string[],
    env: Record<string, string> = {},
    wrapper: readonly string[] = [],
    runtime: Runtime = runtimes()[0]!,
  ): Promise<Child> {
    const modules = scriptArgs.filter((arg) => arg.endsWith(".ts"));
    const useBundle = runtime.name === "node" && modules.every(isBundled);
    const { cmd, args } = runtime.command([
      ...(useBundle && !env.NODE_OPTIONS ? snapshotFlags() : []),
      ...scriptArgs.map((arg) => (useBundle && modules.includes(arg) ? bundled(arg) : arg)),
    ]);
    const [program = "", ...rest] = [...wrapper, cmd, ...args];
    const child = await start(program, rest, {
      env: {
        AGENTMATIC_LOG: "warn",
        NODE_COMPILE_CACHE: join(tmpdir(), "agentmatic-compile-cache"),
        [executionLogVariable]: join(this.folder, "execution-log"),
        ...env,
      },
    });
    this.#children.push(child);
    return child;
  }

  /** Spawns a coordinator process. */
  spawnCoordinator(options: Omit<ChildOptions, "url">): Promise<Child> {
    return this.spawn([coordinatorFile, JSON.stringify({ url: this.url, ...options })]);
  }

  /** Spawns a coordinator process and waits until all of its runs are accepted. */
  async coordinatorChild(options: Omit<ChildOptions, "url">): Promise<Child> {
    const child = await this.spawnCoordinator(options);
    for (const { runId } of options.runs) {
      await child.line(new RegExp(`^accepted ${runId}$`), { timeoutMs: startTimeoutMs });
      this.accepted.push(runId);
    }
    return child;
  }

  coordinator(workers: readonly string[], options: Partial<ClusterOptions> = {}): Coordinator {
    const config = new ClusterConfig({ topology: "coordinator-worker", workers, ports: silentPorts, ...options });
    const coordinator = new Coordinator({ config, saver: this.openStore() });
    this.#coordinators.push(coordinator);
    return coordinator;
  }

  /** Waits until the coordinator can place runs on `count` workers. */
  async ready(coordinator: Coordinator, count: number): Promise<void> {
    await coordinator.connect();
    await until(() => coordinator.workers().filter(({ healthy, permits }) => healthy && permits > 0).length >= count, {
      what: `${count} workers to be ready`,
      timeoutMs: startTimeoutMs,
    });
  }

  /** Checks the durability guarantee for all accepted runs. */
  async verdict(): Promise<Verdict> {
    const stored = await readStoredRuns(this.saver, this.accepted);
    return checkDurability({
      accepted: this.accepted,
      executionLog: this.executionLog.lines(),
      stored,
      storedTasks: this.storedTasks,
    });
  }

  /** Records the pending task writes that a process stored. Call it after killing or freezing the process. */
  async recordStoredTasks(pid: number): Promise<void> {
    const threads = new Set(this.latest().flatMap(([, start]) => (start.pid === pid ? [start.threadId] : [])));
    this.storedTasks.push(...(await readStoredTasks(this.saver, threads, pid)));
  }

  /** Returns the node starts of one run or of all runs, in chronological order. */
  starts(runId?: string): NodeStart[] {
    const all = this.executionLog.starts();
    return (runId === undefined ? all : all.filter((entry) => entry.runId === runId)).sort((a, b) => a.t - b.t);
  }

  /** Returns each run's most recent node start. */
  latest(): [runId: string, NodeStart][] {
    return [...new Map(this.starts().map((start) => [start.runId, start]))];
  }

  async close(): Promise<void> {
    for (const coordinator of this.#coordinators) await coordinator.close();
    await Promise.all(this.#children.map((child) => child.kill()));
    for (const saver of this.#savers) await saver.close();
    await rm(this.folder, { recursive: true, force: true });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

/** Creates an empty store and returns its URL. */
async function freshUrl(kind: StoreKind, folder: string): Promise<string> {
  if (kind === "sqlite") return `sqlite://${folder}/store.db`;
  if (kind === "postgres") return await createDatabase();
  if (kind === "s3") return await bucketUrl();
  return `${await sharedRedis()}?agentmatic_prefix=${basename(folder)}`;
}

/** Creates a bucket and puts its credentials in the environment, where child processes inherit them. */
async function bucketUrl(): Promise<string> {
  const server = new URL(await sharedUrl());
  const { bucket, endpoint } = await createBucket(server.href);
  Object.assign(process.env, { AWS_ACCESS_KEY_ID: server.username, AWS_SECRET_ACCESS_KEY: server.password });
  return `s3://${bucket}?endpoint=${encodeURIComponent(endpoint)}&path_style=true&bucket_region=us-east-1`;
}

/** Sends SIGSTOP and, on Linux, waits until the process has stopped. */
export async function freeze(child: Child): Promise<void> {
  child.signal("SIGSTOP");
  if (process.platform !== "linux") return;
  const state = () => /\) (\w)/.exec(readFileSync(`/proc/${child.pid}/stat`, "utf8"))?.[1];
  await until(() => state() === "T", { what: `process ${child.pid} to stop`, everyMs: 1 });
}

/** Freezes a process while it does not hold SQLite's write lock, which would block every other process (P20). */
export async function freezeBetweenWrites(cluster: Cluster, child: Child): Promise<void> {
  await freeze(child);
  while (cluster.kind === "sqlite" && (await lockHolders(cluster.path)).includes(child.pid)) {
    child.signal("SIGCONT");
    await freeze(child);
  }
}

/** Acts as a supervisor: kills an unresponsive worker if it holds SQLite's write lock (P20). */
export async function killIfHoldingLock(
  cluster: Cluster,
  worker: Pick<WorkerProcess, "child" | "pid">,
): Promise<boolean> {
  if (cluster.kind !== "sqlite") return false;
  const stuck = await stuckHolders(cluster.path, [worker.pid], { forMs: 500 });
  if (stuck.length === 0) return false;
  await worker.child.kill();
  return true;
}

/** Scrapes a worker and returns the sum of a metric's series. */
export async function readMetric(worker: WorkerProcess, name: string): Promise<number> {
  const text = await (await fetch(`http://${worker.metrics}/metrics`)).text();
  const lines = text.split("\n").filter((line) => line.startsWith(`${name}{`) || line.startsWith(`${name} `));
  return lines.reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(" ") + 1)), 0);
}

export async function readyz(worker: WorkerProcess): Promise<number> {
  return (await fetch(`http://${worker.metrics}/readyz`)).status;
}
