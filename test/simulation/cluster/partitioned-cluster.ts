/**
 * Two coordinators and two workers with default timeouts, on a network that drops packets silently. Nothing is refused or
 * reset: frames stall, and store calls hang until a driver's timeout. Every wall clock but the store's is wrong.
 */

import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import type { Dialer } from "../../../src/run/worker-protocol-types.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { interceptSaver } from "../../support/faults/intercept-saver.ts";
import { SimCluster, SimProcess, type Simulator } from "./simulated-cluster.ts";

export const coordinatorNames = ["c0", "c1"] as const;
export const workerNames = ["w0", "w1"] as const;
type ProcessName = (typeof coordinatorNames)[number] | (typeof workerNames)[number];
export type Host = ProcessName | "store";

const clockSkewsMs: Record<string, number> = { c0: 600_000, c1: -600_000, w0: -3_600_000, w1: 3_600_000 };
const storeTimeoutMs = 15_000;
/** How often a stalled frame is retransmitted. */
const retransmitMs = 200;

export interface PartitionedClusterOptions {
  /** The graphs of both workers, or of each. */
  readonly graphs: readonly Plan[] | Readonly<Record<(typeof workerNames)[number], readonly Plan[]>>;
}

export class PartitionedCluster {
  readonly world: SimCluster;
  readonly workers = new Map<string, Worker>();
  readonly #sim: Simulator;
  readonly #options: PartitionedClusterOptions;
  readonly #services = new Map<string, RunsService>();
  /** The directions that lose every packet, as "from to". */
  readonly #dropped = new Set<string>();

  constructor(sim: Simulator, options: PartitionedClusterOptions) {
    this.#sim = sim;
    this.#options = options;
    this.world = new SimCluster(sim);
    const { open } = this.world;
    this.world.open = () => Object.assign(open(), { readClock: async () => sim.nowMs });
  }

  get runs(): RunRecord[] {
    return [...this.world.store.runs.values()] as unknown as RunRecord[];
  }

  async start(): Promise<void> {
    const { graphs } = this.#options;
    for (const name of workerNames) {
      const proc = new SimProcess(this.#sim, name);
      const worker = new Worker({ ...this.#connect(proc), graphs: "w0" in graphs ? graphs[name] : graphs });
      await worker.start();
      this.workers.set(name, worker);
      this.world.endpoints.set(name, { endpoint: worker.endpoint, proc });
    }
    for (const name of coordinatorNames) {
      const proc = new SimProcess(this.#sim, name);
      const coordinator = new CoordinatorCore({
        ...this.#connect(proc),
        dialer: this.#dialer(proc),
        workers: workerNames,
      });
      const service = new RunsService(coordinator);
      this.#services.set(name, service);
      await coordinator.connect();
      service.startTimers();
    }
  }

  api(name: (typeof coordinatorNames)[number]): RunsService["api"] {
    return this.#services.get(name)!.api;
  }

  /** Drops the packets between `host` and `others`, in both directions unless `oneWay`. */
  cut(host: Host, others: readonly Host[], oneWay = false): void {
    this.#sim.note(`${host} is cut from ${others.join()}`);
    for (const other of others) {
      this.#dropped.add(`${host} ${other}`);
      if (!oneWay) this.#dropped.add(`${other} ${host}`);
    }
  }

  heal(): void {
    this.#sim.note("the network heals");
    this.#dropped.clear();
  }

  #connect(proc: SimProcess): { saver: Saver; ports: Ports } {
    const saver = interceptSaver(this.world.saver(proc), async (_method, _args, call) => {
      const untilMs = this.#sim.nowMs + storeTimeoutMs;
      await this.#transmit(proc.name, "store", untilMs);
      try {
        return await call();
      } finally {
        await this.#transmit("store", proc.name, untilMs);
      }
    });
    const clock = { ...proc.ports.clock, wallMs: () => this.#sim.nowMs + clockSkewsMs[proc.name]! };
    return { saver, ports: { ...proc.ports, clock } };
  }

  #dialer(proc: SimProcess): Dialer {
    const inner = this.world.dialer(proc);
    return {
      dial: (address) => {
        const worker = inner.dial(address);
        return {
          ...worker,
          link: (outbound, signal) =>
            this.#carry(worker.link(this.#carry(outbound, proc.name, address), signal), address, proc.name),
        };
      },
    };
  }

  async *#carry<Frame>(frames: AsyncIterable<Frame>, from: string, to: string): AsyncGenerator<Frame> {
    for await (const frame of frames) {
      await this.#transmit(from, to);
      yield frame;
    }
  }

  async #transmit(from: string, to: string, untilMs = Number.POSITIVE_INFINITY): Promise<void> {
    while (this.#dropped.has(`${from} ${to}`)) {
      if (this.#sim.nowMs >= untilMs) throw new AgentmaticError("Unavailable", "the store did not respond in time");
      await this.#sim.sleep(retransmitMs);
    }
  }
}
