/** The worker processes of `agentmatic dev`, and of `agentmatic serve` when it fronts no cluster. */
import process from "node:process";
import type { Coordinator } from "../../adapters/cluster/mod.ts";
import { createSecret } from "../../adapters/host/auth/parent-authentication.ts";
import { defaultDrainMs } from "../../adapters/host/options/worker-options.ts";
import { type Logger, sleep, systemPorts } from "../../src/ports.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../src/util/backoff.ts";
import { parentTokenVariable } from "../worker-cli/parent-token.ts";
import { type WorkerCommand, WorkerProcess } from "./worker-process.ts";

export interface LocalWorkersOptions {
  readonly worker: WorkerCommand;
  readonly count: number;
  readonly module: string;
  /** The store's URL. Without it, the workers use the saver that the configuration file exports. */
  readonly store: string | undefined;
  readonly drainMs?: number | undefined;
  readonly logger: Logger;
}

type Fleet = Pick<Coordinator, "addWorker" | "removeWorker" | "problems">;

export const defaultLocalWorkers = 2;
export const maxLocalWorkers = 64;
const restartBackoff: BackoffPolicy = { initialMs: 250, maxMs: 30_000 };
/** Extra time after the drain timeout before a worker is killed. */
const stopGraceMs = 6000;
const hangCheckIntervalMs = 15_000;

/** Keeps a number of workers running, and notifies the coordinator when their addresses change. */
export class LocalWorkers {
  /** The workers accept only this token, so other users of the machine cannot bypass the server's authentication. */
  readonly token: string = createSecret();
  readonly #options: LocalWorkersOptions;
  /** Includes workers that are starting or draining. */
  readonly #processes = new Set<WorkerProcess>();
  readonly #serving = new Map<string, WorkerProcess>();
  readonly #stoppedAddresses = new Set<unknown>();
  /** Aborts when the current workers are replaced or closed, which ends their supervision. */
  #generation = new AbortController();
  #fleet: Fleet | undefined;
  #hangCheck: NodeJS.Timeout | undefined;

  /** A logger for the coordinator that omits its warnings about workers that were stopped on purpose. */
  readonly logger: Logger = {
    log: (level, message, fields) => {
      if (!this.#stoppedAddresses.has(fields?.worker)) this.#options.logger.log(level, message, fields);
    },
  };

  constructor(options: LocalWorkersOptions) {
    this.#options = options;
    process.once("exit", () => {
      for (const worker of this.#processes) worker.kill();
    });
  }

  get addresses(): string[] {
    return [...this.#serving.keys()];
  }

  /**
   * Starts a full set of workers and then drains the previous set, whose runs move at their next checkpoint.
   *
   * @throws `FailedPrecondition` if a worker does not start. The previous set then keeps serving.
   */
  async start(): Promise<void> {
    const workers = Array.from({ length: this.#options.count }, () => this.#spawn());
    try {
      await Promise.all(workers.map(({ listening }) => listening));
    } catch (thrown) {
      for (const worker of workers) worker.kill();
      throw thrown;
    }
    const previous = new Map(this.#serving);
    this.#generation.abort();
    this.#generation = new AbortController();
    for (const worker of workers) void this.#supervise(worker, await worker.listening, this.#generation.signal);
    await this.#drain(previous);
  }

  /** Reports later changes to `fleet`, and kills workers that it cannot reach at two checks in a row. */
  attach(fleet: Fleet): void {
    this.#fleet = fleet;
    let suspects: string[] = [];
    this.#hangCheck = setInterval(() => {
      const unreachable = this.addresses.filter((address) => fleet.problems().has(address));
      // Killing is the only way to stop a node that never yields the event loop.
      for (const address of unreachable) if (suspects.includes(address)) this.#serving.get(address)?.kill();
      suspects = unreachable;
    }, hangCheckIntervalMs);
  }

  async close(): Promise<void> {
    clearInterval(this.#hangCheck);
    this.#generation.abort();
    await this.#drain(new Map(this.#serving));
  }

  async #supervise(worker: WorkerProcess, address: string, signal: AbortSignal): Promise<void> {
    this.#stoppedAddresses.delete(address);
    this.#serving.set(address, worker);
    this.#fleet?.addWorker(address);
    const why = await worker.exited;
    this.#serving.delete(address);
    await this.#fleet?.removeWorker(address);
    if (signal.aborted) return;
    this.logger.log("warn", "A worker exited unexpectedly; restarting it", { why });
    await this.#restart(signal);
  }

  async #restart(signal: AbortSignal): Promise<void> {
    for (let retries = 0; ; retries++) {
      await sleep(systemPorts.timers, exponentialDelayMs(restartBackoff, retries), signal).catch(() => {});
      if (signal.aborted) return;
      const worker = this.#spawn();
      // A worker that cannot start prints its own error.
      const address = await worker.listening.catch(() => undefined);
      if (signal.aborted) return worker.kill();
      if (address !== undefined) return void this.#supervise(worker, address, signal);
    }
  }

  async #drain(workers: ReadonlyMap<string, WorkerProcess>): Promise<void> {
    const { drainMs = defaultDrainMs } = this.#options;
    for (const address of workers.keys()) this.#stoppedAddresses.add(address);
    await Promise.all([...workers.values()].map((worker) => worker.stop(drainMs + stopGraceMs)));
  }

  #spawn(): WorkerProcess {
    const { worker, module, store = "", drainMs = defaultDrainMs } = this.#options;
    const args = [...worker.args, "--listen", "127.0.0.1:0", "--graphs", module, "--drain-ms", String(drainMs)];
    // Secrets travel in the environment, because other users can see command-line arguments.
    const env = { AGENTMATIC_LOG: "warn", ...process.env, AGENTMATIC_STORE: store, [parentTokenVariable]: this.token };
    const child = new WorkerProcess({ ...worker, args }, env);
    this.#processes.add(child);
    void child.exited.then(() => this.#processes.delete(child));
    return child;
  }
}
