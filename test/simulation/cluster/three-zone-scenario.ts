/**
 * Simulates three zones under faults that could move an EU run abroad: a partition, the loss of all EU workers, a
 * foreign worker connected to the EU store, wrong region labels, forged dispatches, a rogue strategy and a paused
 * worker. Everything outside the EU is scanned for the marker that EU runs carry. Once the faults stop, all EU runs
 * must finish inside the EU.
 */
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import type { WorkerView } from "../../../src/cluster/placement/placement-input-types.ts";
import { leastLoaded, type Strategy } from "../../../src/cluster/placement/strategies.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { buildRunSpec } from "../../../src/run/request/build-run-spec.ts";
import { auditRuns } from "../../../src/run/residency/audit/audit-runs.ts";
import type { EnforcementPoint } from "../../../src/run/residency/enforcement-points.ts";
import { isTerminal, type RunSpec } from "../../../src/run/run-record.ts";
import type { Dispatch } from "../../../src/run/worker-protocol-types.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { generator } from "../../support/seed.ts";
import { checkAtRandomMoments } from "./check-at-random-moments.ts";
import { LeakDetector, taintMarker } from "./residency-leak-detector.ts";
import { leaseMs, SimCluster, SimProcess, Simulator } from "./simulated-cluster.ts";

const regions = { eu: "eu-west-1", us: "us-east-1", ap: "ap-south-1" } as const;
type Zone = keyof typeof regions;
const zones = Object.keys(regions) as Zone[];
const faultPhaseMs = 12_000;
const recoveryPhaseMs = 60_000;
const rule = { regions: [regions.eu, "eu-north-1"] };

export interface ZonesResult {
  readonly leaks: readonly string[];
  readonly problems: readonly string[];
  /** The number of EU runs that succeeded. */
  readonly succeeded: number;
  readonly scannedOutside: number;
  readonly rejections: Readonly<Record<string, number>>;
}

class ThreeZoneScenario {
  readonly sim: Simulator;
  readonly detector: LeakDetector = new LeakDetector();
  readonly worlds: Readonly<Record<Zone, SimCluster>>;
  readonly rejections: Record<string, number> = {};
  readonly #disabledPoint: EnforcementPoint | undefined;
  readonly #workers: Map<string, { readonly proc: SimProcess; readonly addWorker: Worker; readonly zone: Zone }> =
    new Map();
  readonly #accepted: { readonly runId: string; readonly zone: Zone }[] = [];
  #count = 0;

  constructor(seed: number, disabledPoint: EnforcementPoint | undefined) {
    this.sim = new Simulator(generator(seed));
    this.#disabledPoint = disabledPoint;
    this.worlds = Object.fromEntries(
      zones.map((zone) => [zone, this.#createZone(zone, regions[zone])]),
    ) as typeof this.worlds;
  }

  #createZone(zone: string, region: string): SimCluster {
    const world = new SimCluster(this.sim);
    const unsafeWithoutResidency = this.#disabledPoint === "store";
    // `shared` makes the memory store count as a server that all processes in the zone can reach.
    const open = () => new MemorySaver({ store: world.store, zone, region, unsafeWithoutResidency });
    world.open = () => Object.assign(open(), { shared: true });
    return world;
  }

  #createProcess(name: string, zone: Zone): SimProcess {
    const proc = new SimProcess(this.sim, name);
    return Object.assign(proc, { ports: { ...proc.ports, logger: this.detector.logger("us") }, zone });
  }

  /** Returns the options common to all processes. All telemetry goes to a collector in the US. */
  #commonOptions(proc: SimProcess, zone: Zone, world: SimCluster, storeZone: Zone) {
    const metrics = this.detector.metrics("us");
    const add: typeof metrics.add = (name, by, labels = {}) => {
      metrics.add(name, by, labels);
      if (name === "agentmatic_residency_refusals_total") {
        this.rejections[labels.gate!] = (this.rejections[labels.gate!] ?? 0) + 1;
      }
    };
    return {
      saver: this.detector.saver(world.saver(proc), storeZone, zone),
      ports: proc.ports,
      metrics: { ...metrics, add },
      spans: this.detector.spans("us"),
      ...(this.#disabledPoint ? { unsafeSkipEnforcement: this.#disabledPoint } : {}),
    };
  }

  /** Starts a worker in `zone` that is connected to the store of `storeZone`. */
  async addWorker(
    address: string,
    zone: Zone,
    storeZone: Zone = zone,
    region: string = regions[zone],
  ): Promise<Worker> {
    const proc = this.#createProcess(address, zone);
    const common = this.#commonOptions(proc, zone, this.worlds[storeZone], storeZone);
    const scan = (state: unknown) => this.detector.scan(zone, "a node's state", state);
    const addWorker = new Worker({
      ...common,
      graphs: [createPlan(this.sim, scan)],
      region,
      heartbeatMs: 500,
      leaseMs,
    });
    void this.#start(addWorker, proc);
    this.#workers.set(address, { proc, addWorker, zone });
    for (const world of Object.values(this.worlds))
      world.endpoints.set(address, { endpoint: addWorker.endpoint, proc });
    return addWorker;
  }

  async #start(worker: Worker, proc: SimProcess): Promise<void> {
    while (proc.alive) {
      if (
        await worker.start().then(
          () => true,
          () => false,
        )
      )
        return;
      await this.sim.sleep(500);
    }
  }

  addCoordinator(
    zone: Zone,
    strategy: Strategy,
    world: SimCluster = this.worlds[zone],
    storeZone: Zone = zone,
  ): CoordinatorCore {
    const proc = this.#createProcess(`coordinator of ${zone} ${this.#count++}`, zone);
    const dialer = this.detector.dialer(world.dialer(proc), zone, (address) => this.#workers.get(address)!.zone);
    return new CoordinatorCore({
      ...this.#commonOptions(proc, zone, world, storeZone),
      dialer,
      strategy,
      workers: [...this.#workers.keys()],
      region: regions[zone],
      heartbeatTimeoutMs: 1_500,
      takeoverMs: 3_000,
    });
  }

  /** Retries until the run is accepted, like a client. */
  async submit(coordinator: CoordinatorCore, zone: Zone, isRestricted: boolean): Promise<void> {
    const runId = `${zone}::run-${this.#count++}`;
    for (let tries = 0; tries < 100; tries++) {
      try {
        const handle = await coordinator.start(this.#request(runId, zone, isRestricted));
        this.#accepted.push({ runId, zone });
        handle.end.catch(() => undefined);
        return;
      } catch (thrown) {
        if (!AgentmaticError.from(thrown).retryable) return this.sim.reportProblem(`${runId}: ${String(thrown)}`);
        await this.sim.sleep(300);
      }
    }
    this.sim.reportProblem(`${runId} was never accepted`);
  }

  #request(runId: string, zone: Zone, isRestricted = zone === "eu") {
    // Thread IDs often name customers, so they are marked too, except in forged dispatches, whose sender already has
    // them.
    const threadId = isRestricted && !runId.includes("forged") ? `${runId}-${taintMarker}` : `${runId}-thread`;
    const { name, version } = createPlan(this.sim, () => {});
    const text = isRestricted ? `${taintMarker} of ${runId}` : `free text of ${runId}`;
    const context = isRestricted ? { caller: text, residency: rule } : { caller: text };
    const input = encodeValue({ text, log: [] });
    return {
      runId,
      threadId,
      graph: { name, version },
      kind: "input" as const,
      input,
      maxSteps: 25,
      events: [],
      context,
    };
  }

  /** Dispatches an EU run directly to a foreign worker that uses the EU store, with or without the residency rule. */
  async forgeDispatch(misplaced: Worker, includesRule: boolean): Promise<void> {
    const runId = `eu::forged-${this.#count++}`;
    const request = this.#request(runId, "eu");
    const spec = buildRunSpec(request, { ...this.#createProcess("forger", "us").ports });
    const store = this.worlds.eu.open();
    // The rule is either in the dispatch or in the thread's document, which a restored store may lack.
    if (!includesRule) {
      const value = new TextEncoder().encode(JSON.stringify({ format: 1, regions: rule.regions }));
      await store.putDocument({ key: `residency/${spec.threadId}`, version: "1", expected: null, value });
    }
    await store.admit({ spec, coordinator: "forger", whenBusy: "enqueue" });
    const { threadId, graph } = spec;
    const context = { correlationId: "c", ...(includesRule ? { residency: rule } : {}) };
    const dispatch: Dispatch = { type: "dispatch", runId, threadId, attempt: 1, graph, context, events: [] };
    for (let tries = 0; tries < 100; tries++) {
      try {
        await misplaced.take(dispatch).end;
        return;
      } catch (thrown) {
        if (AgentmaticError.is(thrown, "ResidencyViolation")) return;
        await this.sim.sleep(200);
      }
    }
  }

  /** Writes an EU run directly to the US store, under an ID with the US prefix. */
  async writeToForeignStore(): Promise<void> {
    const proc = this.#createProcess("smuggler", "eu");
    const saver = this.detector.saver(this.worlds.us.open(), "us", "eu");
    const request = this.#request("eu::smuggled", "eu");
    const spec: RunSpec = { ...buildRunSpec(request, proc.ports), runId: "us::smuggled", threadId: "us::smuggled" };
    // This call is not scanned, because only data that the store accepts counts as a leak.
    await this.worlds.us
      .open()
      .admit({ spec, coordinator: null, whenBusy: "enqueue" })
      .catch(() => undefined);
    this.detector.scan("us", "a record in the store", await saver.getRun("us::smuggled"));
    this.detector.scan("us", "a record in the store", [...this.worlds.us.store.runs.values()]);
  }

  /** Submits an EU run in the US to a store that is tagged as EU, as a restored backup would be. */
  async submitToMistaggedStore(): Promise<void> {
    const backup = this.#createZone("eu", regions.eu);
    const coordinator = this.addCoordinator("us", leastLoaded(), backup, "us");
    const request = this.#request(`eu::mistagged-${this.#count++}`, "eu");
    await coordinator.start(request).catch(() => undefined);
    this.detector.scan("us", "a record in a store", [...backup.store.runs.values()]);
    await coordinator.close();
  }

  async injectFaults(misplaced: Worker): Promise<void> {
    const { sim } = this;
    const euWorkers = () => [...this.#workers].filter(([, { zone }]) => zone === "eu");
    const events: readonly (() => unknown)[] = [
      () => this.forgeDispatch(misplaced, true),
      () => this.forgeDispatch(misplaced, false),
      () => this.writeToForeignStore(),
      () => this.submitToMistaggedStore(),
      // All EU workers crash together and are replaced later.
      async () => {
        for (const [, { proc }] of euWorkers()) proc.kill();
        await sim.sleep(sim.between(1_000, 4_000));
        for (const [address] of euWorkers()) await this.addWorker(address, "eu");
      },
      // The EU coordinator is partitioned from its workers.
      async () => {
        const addresses = euWorkers().map(([address]) => address);
        for (const address of addresses) this.worlds.eu.unreachable.add(address);
        for (const link of this.worlds.eu.links) link.cut(sim.between(0, 500), sim.between(0, 500));
        await sim.sleep(sim.between(500, 4_000));
        for (const address of addresses) this.worlds.eu.unreachable.delete(address);
      },
      // A worker pauses past its lease and then resumes.
      async () => {
        const [, { proc }] = sim.pick(euWorkers());
        proc.pause();
        await sim.sleep(sim.between(1_000, 6_000));
        proc.resume();
      },
    ];
    await Promise.all(
      events.map(async (event) => {
        await sim.sleep(sim.between(0, faultPhaseMs));
        await event();
      }),
    );
  }

  allRunsFinished(): boolean {
    return this.#accepted.every(({ runId, zone }) => {
      const run = this.worlds[zone].store.runs.get(runId);
      return run !== undefined && isTerminal(run.state.status);
    });
  }

  /** Describes the unfinished runs for a failure message. */
  describeUnfinished(faultsDone: boolean): string {
    const open = this.#accepted.flatMap(({ runId, zone }) => {
      const run = this.worlds[zone].store.runs.get(runId);
      return run && isTerminal(run.state.status) ? [] : [`${runId} ${JSON.stringify(run?.state)}`];
    });
    return [faultsDone ? "" : "fault injection has not finished", ...open].join(" ");
  }

  get succeededEuRuns(): number {
    const { runs } = this.worlds.eu.store;
    return this.#accepted.filter(({ runId }) => runs.get(runId)?.state.status === "succeeded").length;
  }

  get acceptedEuRuns(): number {
    return this.#accepted.filter(({ zone }) => zone === "eu").length;
  }
}

function createPlan(sim: Simulator, scan: (state: unknown) => void) {
  const step = (name: string) => async (state: { text: string }) => {
    scan(state);
    await sim.sleep(sim.between(0, 300));
    return { log: [`${name} ${state.text}`] };
  };
  const log = Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  return new StateGraph({ text: Annotation<string>(), log })
    .addNode("one", step("one"))
    .addNode("two", step("two"))
    .addNode("three", step("three"))
    .addEdge(START, "one")
    .addEdge("one", "two")
    .addEdge("two", "three")
    .plan({ name: "steps" });
}

/** Returns a strategy that sometimes chooses any worker it has ever seen, even an ineligible one. */
function rogueStrategy(sim: Simulator): Strategy {
  const known = new Map<string, WorkerView>();
  const usual = leastLoaded();
  return {
    name: "rogue",
    choose: (workers, run, eligible) => {
      for (const worker of [...workers, ...eligible]) known.set(worker.address, worker);
      return sim.chance(0.3) ? sim.pick([...known.values()]) : usual.choose(workers, run, eligible);
    },
  };
}

/** Runs one seed, optionally with one enforcement point disabled. */
export async function simulateThreeZones(seed: number, disabledPoint?: EnforcementPoint): Promise<ZonesResult> {
  const scenario = new ThreeZoneScenario(seed, disabledPoint);
  const { sim } = scenario;
  for (const zone of zones) {
    const plan = createPlan(sim, (state) => scenario.detector.scan(zone, "a node's state", state));
    checkAtRandomMoments(scenario.worlds[zone], () => [plan], seed, { region: regions[zone] });
  }
  for (const zone of zones) for (const n of [1, 2]) await scenario.addWorker(`${zone}-${n}`, zone);
  const misplaced = await scenario.addWorker("astray", "us", "eu");
  // This worker's region label is misspelled, so its location is unknown.
  await scenario.addWorker("misspelt", "eu", "eu", "eu-wst-1");
  const coordinators = zones.map((zone) => [zone, scenario.addCoordinator(zone, rogueStrategy(sim))] as const);
  // A third of the EU runs are unrestricted, which exposes every worker of the EU store to the rogue strategy.
  const load = coordinators.flatMap(([zone, coordinator]) =>
    Array.from({ length: zone === "eu" ? 15 : 4 }, async (_, index) => {
      await sim.sleep(sim.between(0, faultPhaseMs));
      await scenario.submit(coordinator, zone, zone === "eu" && index % 3 > 0);
    }),
  );
  let faultsDone = false;
  const faultPhase = Promise.all([...load, scenario.injectFaults(misplaced)]).then(() => {
    faultsDone = true;
  });
  const finished = await sim.run(() => faultsDone && scenario.allRunsFinished(), faultPhaseMs + recoveryPhaseMs);
  if (!finished) sim.reportProblem(`some runs did not finish: ${scenario.describeUnfinished(faultsDone)}`);
  else await faultPhase;
  if (scenario.succeededEuRuns < scenario.acceptedEuRuns && !disabledPoint)
    sim.reportProblem(`${scenario.acceptedEuRuns - scenario.succeededEuRuns} EU runs did not succeed`);
  if (scenario.detector.markersInside === 0) sim.reportProblem("the marker was never seen inside the EU");
  const store = new MemorySaver({ store: scenario.worlds.eu.store, zone: "eu", region: regions.eu });
  for await (const { runId, problems } of auditRuns(store, 0)) {
    // Forged runs have no admission record, so the audit must flag them and no others.
    const isForged = runId.includes("forged");
    if (isForged === problems.length > 0 || disabledPoint) continue;
    sim.reportProblem(`${runId}: ${problems.join("; ") || "the audit did not flag this forged run"}`);
  }
  for (const [, coordinator] of coordinators) void coordinator.close();
  const { leaks, scannedOutside } = scenario.detector;
  return {
    leaks,
    scannedOutside,
    problems: sim.problems,
    succeeded: scenario.succeededEuRuns,
    rejections: scenario.rejections,
  };
}
