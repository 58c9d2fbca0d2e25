import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type { CompiledGraph, Saver } from "agentmatic";
import { ClusterConfig, type Coordinator } from "agentmatic/cluster";
import { openStore, ports } from "agentmatic/node";
import { lockHolders, SqliteSaver, stuckHolders, writeLockHeld } from "agentmatic/sqlite";
import type { FaultTarget } from "./faults.ts";
import { Fleet, type WorkerProcess } from "./fleet.ts";
import { GRAPH_NAME, mailTriage, type TriageChannels } from "./graph.ts";
import type { WorkerLoad } from "./progress.ts";

/** The number of concurrent runs per worker. */
export const SLOTS: number = 16;
/** A worker's runs are handed off after this long without a heartbeat. */
const HEARTBEAT_TIMEOUT_MS = 3_000;
/** A frozen worker that holds the write lock for this long is considered to block the store. */
const BLOCKED_MS = 300;
const JOIN_MS = 30_000;
const POLL_MS = 5;

/** A test hook that disables fencing in the workers. */
const UNFENCED_VARIABLE = "AGENTMATIC_UNSAFE_NO_FENCE";
const STORE_VARIABLE = "AGENTMATIC_STORE";

export interface ClusterSettings {
  /** The store URL for the workers. `saver` is the launcher's connection to the same store. */
  readonly store: string;
  readonly saver: Saver;
  readonly workers: number;
  readonly unfenced: boolean;
  /** The directory for worker logs. */
  readonly folder: string;
  /** Additional environment variables for the workers. */
  readonly env: Readonly<Record<string, string>>;
}

/** Opens the store and creates its tables. Throws `InvalidArgument` if the URL is invalid. */
export async function openSaver(url: string, unfenced: boolean): Promise<Saver> {
  const saver = await openStore(url, { logger: ports.logger, field: "--store", unsafeWithoutFence: unfenced });
  try {
    await saver.setup();
    return saver;
  } catch (error) {
    await saver.close();
    throw error;
  }
}

/** A job's store, worker processes and coordinator. The coordinator runs in this process. */
export class Cluster implements FaultTarget {
  readonly saver: Saver;
  readonly graph: CompiledGraph<TriageChannels>;
  readonly coordinator: Coordinator;
  readonly fleet: Fleet;
  readonly #config: ClusterConfig;
  readonly #removed: Set<string> = new Set();

  private constructor(saver: Saver, fleet: Fleet, config: ClusterConfig) {
    this.saver = saver;
    this.fleet = fleet;
    this.#config = config;
    this.graph = mailTriage.compile({ name: GRAPH_NAME, checkpointer: saver, cluster: config });
    this.coordinator = config.coordinator(saver);
  }

  /** Starts the workers and connects to them. If that fails, it kills the ones that started. */
  static async start(settings: ClusterSettings): Promise<Cluster> {
    const fleet = createFleet(settings);
    let cluster: Cluster | undefined;
    try {
      const workers = await Promise.all(Array.from({ length: settings.workers }, () => fleet.start()));
      const config = new ClusterConfig({
        topology: "coordinator-worker",
        transport: "grpc",
        workers: workers.map(({ address }) => address),
        loadBalancing: "least-loaded",
        heartbeatTimeoutMs: HEARTBEAT_TIMEOUT_MS,
        // Connection warnings are expected here, and the progress display already reports each lost worker.
        logger: { ...console, debug() {}, info() {}, warn() {} },
      });
      cluster = new Cluster(settings.saver, fleet, config);
      await cluster.coordinator.connect();
      for (const worker of workers) await Promise.race([cluster.#waitUntilJoined(worker), fleet.unexpectedExit]);
      return cluster;
    } catch (error) {
      fleet.killAll();
      await cluster?.stop();
      throw error;
    }
  }

  /** Calls `listener` when the coordinator detects a disconnected or unresponsive worker. */
  onDown(listener: (name: string, reason: "lost" | "silent") => void): void {
    this.coordinator.observe((event) => {
      if (event.type !== "worker-down" || this.#removed.has(event.address)) return;
      const worker = this.fleet.all().find(({ id }) => id === event.workerId);
      if (worker) listener(worker.name, event.reason);
    });
  }

  /** Returns each live worker's number of active runs, according to the coordinator. */
  loads(): WorkerLoad[] {
    const active = this.#active();
    return this.fleet
      .all()
      .map(({ name, id }) => ({ name, state: this.fleet.state(name), active: active.get(id) ?? 0 }))
      .filter(({ state }) => state !== "dead");
  }

  up(): WorkerProcess[] {
    return this.fleet.up();
  }

  busy(): WorkerProcess[] {
    const active = this.#active();
    const up = this.fleet.up();
    const most = Math.max(...up.map(({ id }) => active.get(id) ?? 0));
    return most > 0 ? up.filter(({ id }) => active.get(id) === most) : [];
  }

  kill(name: string): Promise<void> {
    return this.fleet.kill(name);
  }

  freeze(name: string): void {
    this.fleet.freeze(name);
  }

  thaw(name: string): void {
    this.fleet.thaw(name);
  }

  async blocksStore({ pid }: WorkerProcess): Promise<boolean> {
    const { saver } = this;
    if (!(saver instanceof SqliteSaver)) return false;
    // Only Linux reports who holds a lock. Elsewhere, assume that it is the frozen worker.
    if (process.platform !== "linux") return writeLockHeld(saver.path, { forMs: BLOCKED_MS });
    if (!(await lockHolders(saver.path)).includes(pid)) return false;
    return (await stuckHolders(saver.path, [pid], { forMs: BLOCKED_MS })).length > 0;
  }

  /** Adds the replacement first, so that the coordinator has to detect the failure on its own. */
  async replace(killed: WorkerProcess): Promise<void> {
    const worker = await this.fleet.start();
    this.#removed.delete(worker.address);
    this.coordinator.addWorker(worker.address);
    await this.#waitUntilJoined(worker);
    if (killed.address === worker.address) return;
    this.#removed.add(killed.address);
    await this.coordinator.removeWorker(killed.address);
  }

  /** Stops the workers gracefully, so that any late write from a resumed worker reaches the store. */
  async stop(): Promise<void> {
    await this.#config.close();
    await this.fleet.close();
  }

  #active(): Map<string, number> {
    return new Map(this.coordinator.workers().map(({ info, active }) => [info.workerId, active]));
  }

  async #waitUntilJoined({ id, name, address }: WorkerProcess): Promise<void> {
    for (const deadline = performance.now() + JOIN_MS; performance.now() < deadline; await sleep(POLL_MS)) {
      if (this.coordinator.workers().some(({ info, healthy }) => info.workerId === id && healthy)) return;
      if (this.fleet.state(name) === "dead") break;
    }
    const reason = this.coordinator.problems().get(address)?.message ?? "no response";
    throw new Error(`worker ${name} did not join within ${JOIN_MS} ms: ${reason}`);
  }
}

function createFleet({ store, unfenced, folder, env }: ClusterSettings): Fleet {
  const worker = fileURLToPath(import.meta.resolve("agentmatic/worker"));
  const listen = ["--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
  const graphs = join(import.meta.dirname, "graphs.ts");
  const fleet = new Fleet({
    command: [
      process.execPath,
      "--disable-warning=ExperimentalWarning",
      worker,
      ...listen,
      "--graphs",
      graphs,
      "--slots",
      String(SLOTS),
    ],
    // The store URL may contain a password, and command lines are visible to other users.
    env: { ...process.env, ...env, [STORE_VARIABLE]: store, ...(unfenced ? { [UNFENCED_VARIABLE]: "1" } : {}) },
    logFolder: folder,
  });
  // Prevents orphaned workers when the launcher exits early.
  process.once("exit", () => fleet.killAll());
  return fleet;
}
