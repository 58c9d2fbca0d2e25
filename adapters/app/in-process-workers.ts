import type { CoordinatorCore } from "../../src/cluster/coordinator/coordinator-core.ts";
import type { Worker } from "../../src/cluster/worker/worker.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Dialer, RemoteWorker } from "../../src/run/worker-protocol-types.ts";
import { holdProcess } from "./hold-process.ts";

/** How long the steps that began before a reload may continue on the old code. */
const reloadDrainMs = 600_000;

interface Entry {
  readonly worker: Worker;
  /** The position of the worker's `createApp` call among all such calls of the process. */
  readonly evaluation: number;
}

/** An app's own workers, which its coordinator reaches without a network. There are several only after a reload. */
export class InProcessWorkers implements Dialer {
  readonly #byAddress: Map<string, Entry> = new Map();
  readonly #stopHolding: WeakMap<Worker, () => void> = new WeakMap();

  get isIdle(): boolean {
    return [...this.#byAddress.values()].every(({ worker }) => worker.isIdle);
  }

  /** Describes the worker that takes new runs, if there is one. */
  get info(): Worker["info"] | undefined {
    return [...this.#byAddress.values()].findLast(({ worker }) => !worker.draining)?.worker.info;
  }

  dial(address: string): RemoteWorker {
    const { worker } = this.#byAddress.get(address)!;
    const { endpoint } = worker;
    return {
      describe: (signal) => endpoint.describe(signal),
      link: (inbound, signal) => endpoint.link(inbound, signal),
      execute: (run, signal) => endpoint.execute(run, signal),
      offerClaim: (graph) => worker.offerClaim(graph),
      close: async () => {},
    };
  }

  /** Starts and connects a worker, and drains those of earlier evaluations. Does nothing if a later one has replaced it. */
  async add(coordinator: CoordinatorCore, added: Entry): Promise<void> {
    const { worker, evaluation } = added;
    const sameApp = [...this.#byAddress].filter(([, entry]) => !entry.worker.draining && sharesGraph(entry, added));
    if (sameApp.some(([, entry]) => entry.evaluation > evaluation)) return await worker.close();
    await worker.start();
    this.#stopHolding.set(worker, holdProcessWhileBusy(worker));
    const address = `in-process-${evaluation}`;
    this.#byAddress.set(address, added);
    try {
      await connectWorker(coordinator, address);
    } catch (thrown) {
      await this.#retire(coordinator, address, worker);
      throw thrown;
    }
    for (const [oldAddress, old] of sameApp)
      this.#retire(coordinator, oldAddress, old.worker).catch((thrown: unknown) => {
        const { code } = AgentmaticError.from(thrown);
        coordinator.ports.logger.log("warn", "Failed to stop the worker from before a reload", { code });
      });
  }

  /** Lets the runs finish within `drainMs`, and hands off the rest. */
  async close(drainMs: number): Promise<void> {
    await Promise.all(
      [...this.#byAddress.values()].map(({ worker }) => worker.shutDown(drainMs).finally(() => this.#stop(worker))),
    );
  }

  async #retire(coordinator: CoordinatorCore, address: string, worker: Worker): Promise<void> {
    await worker.drain(reloadDrainMs);
    await coordinator.removeWorker(address);
    this.#byAddress.delete(address);
    await this.#stop(worker);
  }

  /** A node that ignores its signal may never return, although its run has been handed off. */
  async #stop(worker: Worker): Promise<void> {
    this.#stopHolding.get(worker)?.();
    await worker.close();
  }
}

function sharesGraph(a: Entry, b: Entry): boolean {
  return [...a.worker.plans.keys()].some((name) => b.worker.plans.has(name));
}

/** The worker is added first, so that recovery finds it as soon as the coordinator has connected. */
async function connectWorker(coordinator: CoordinatorCore, address: string): Promise<void> {
  const up = Promise.withResolvers<void>();
  const unsubscribe = coordinator.observe((event) => {
    if (event.type === "worker-up" && event.address === address) up.resolve();
  });
  coordinator.addWorker(address);
  await Promise.all([coordinator.connect(), up.promise]).finally(unsubscribe);
}

/** Keeps the process alive while the worker is busy. Returns a function that stops doing so. */
function holdProcessWhileBusy(worker: Worker): () => void {
  let release: (() => void) | undefined;
  const hold = (isBusy: boolean) => {
    if (isBusy) release ??= holdProcess();
    else {
      release?.();
      release = undefined;
    }
  };
  const unsubscribe = worker.onChange(() => hold(worker.active > 0));
  return () => {
    unsubscribe();
    hold(false);
  };
}
