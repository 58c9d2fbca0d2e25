/** Two workers and two coordinators with the runs service, whose processes crash and freeze and whose store fails. */
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import type { CoordinatorOptions } from "../../../src/cluster/coordinator/options.ts";
import { Worker, type WorkerOptions } from "../../../src/cluster/worker/worker.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { checkAtRandomMoments } from "./check-at-random-moments.ts";
import { leaseMs, SimCluster, SimProcess, type Simulator } from "./simulated-cluster.ts";

const addresses = ["w0", "w1"];
const chaosMs = 30_000;
const maxPauseMs = 6_000;
const drainMs = 1_000;

type Options = Pick<WorkerOptions, "graphs" | "slots"> &
  Pick<CoordinatorOptions, "queue"> & {
    /** The coordinators that have the workers' code. With a key, they all know the key functions. */
    readonly withCode?: readonly string[];
  };

export class ChaoticCluster {
  readonly world: SimCluster;
  #options: Options;
  readonly #sim: Simulator;
  readonly #processes = new Map<string, SimProcess>();
  readonly #workers = new Map<string, Worker>();
  readonly #services = new Map<string, RunsService>();

  constructor(sim: Simulator, options: Options) {
    this.#options = options;
    this.#sim = sim;
    this.world = new SimCluster(sim);
  }

  /** Crashes and freezes processes at random store calls, and restarts all of them halfway. */
  async runChaos(): Promise<void> {
    const sim = this.#sim;
    this.world.faultRate = 0.03;
    this.world.onCall = (proc) => {
      if (!proc.alive || !sim.chance(0.01)) return;
      const name = proc.name.split("#")[0]!;
      if (sim.chance(0.5) && this.#processes.has(name)) return this.#restart(name);
      proc.pause();
      sim.after(sim.between(0, maxPauseMs), () => proc.resume());
    };
    for (let half = 0; half < 2; half++) {
      this.startAll();
      await sim.sleep(chaosMs / 2);
    }
    this.world.faultRate = 0;
    this.world.onCall = () => {};
  }

  checkAtRandomMoments(seed: number, meanPauseMs = 2_000): void {
    checkAtRandomMoments(this.world, () => this.#options.graphs, seed, { meanPauseMs });
  }

  /** Starts every process, in place of the one that has its name. */
  startAll(): void {
    for (const name of [...addresses, "c0", "c1"]) this.#restart(name);
  }

  /** Drains one worker after the other, and replaces it with one that serves `graphs`. */
  async deploy(graphs: Options["graphs"]): Promise<void> {
    this.#options = { ...this.#options, graphs };
    for (const name of addresses) {
      // A worker that crashes while it drains never answers.
      await Promise.race([this.#workers.get(name)?.shutDown(drainMs), this.#sim.sleep(3 * drainMs)]);
      this.#restart(name);
    }
  }

  /** Repeats a call on random coordinators until one acknowledges it. */
  call(request: (api: RunsService["api"]) => Promise<unknown>): Promise<void> {
    return this.#retry(() => request(this.#sim.pick([...this.#services.values()]).api));
  }

  #restart(name: string): void {
    this.#processes.get(name)?.kill();
    const proc = new SimProcess(this.#sim, `${name}#${this.#sim.id()}`);
    this.#processes.set(name, proc);
    const shared = { saver: this.world.saver(proc), ports: proc.ports };
    const { graphs, slots, withCode, ...coordinatorOptions } = this.#options;
    if (addresses.includes(name)) {
      const worker = new Worker({ ...shared, graphs, ...(slots && { slots }), heartbeatMs: 500, leaseMs });
      this.#workers.set(name, worker);
      void this.#retry(async () => {
        if (proc.alive) await worker.start();
        if (proc.alive) this.world.endpoints.set(name, { endpoint: worker.endpoint, proc });
      });
      return;
    }
    const dialer = this.world.dialer(proc);
    const coordinator = new CoordinatorCore({
      ...shared,
      ...coordinatorOptions,
      dialer,
      workers: addresses,
      ...(withCode && { workflowKeys: new Map(graphs.map((plan) => [plan.name, plan.key])) }),
      heartbeatTimeoutMs: 1_500,
      takeoverMs: 3_000,
    });
    if (withCode?.includes(name)) coordinator.loadedPlans = graphs;
    const service = new RunsService(coordinator);
    this.#services.set(name, service);
    void this.#retry(async () => proc.alive && (await coordinator.connect().then(() => service.startTimers())));
  }

  async #retry(call: () => Promise<unknown>): Promise<void> {
    const attempt = () =>
      call().then(
        () => true,
        () => false,
      );
    do await this.#sim.sleep(100);
    while (!(await Promise.race([attempt(), this.#sim.sleep(2_000)])));
  }
}
