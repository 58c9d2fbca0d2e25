/**
 * Simulates three zones under faults that could move an EU run abroad: a partition, the loss of all EU workers, a
 * foreign worker connected to the EU store, wrong region labels, forged dispatches, a rogue strategy and a paused
 * worker. Everything outside the EU is scanned for the marker that EU runs carry. Once the faults stop, all EU runs
 * must finish inside the EU.
 */
import { CoordinatorCore } from "../../../src/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { Annotation, encodeValue, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { leastLoaded, type Strategy } from "../../../src/placement/strategies.ts";
import type { WorkerView } from "../../../src/placement/worker-view.ts";
import { auditRuns } from "../../../src/residency/audit/audit-runs.ts";
import type { EnforcementPoint } from "../../../src/residency/enforcement-points.ts";
import { isTerminal, type RunSpec } from "../../../src/run/record.ts";
import { makeSpec } from "../../../src/run/request/run-spec.ts";
import type { Dispatch } from "../../../src/run/worker-protocol.ts";
import { Worker } from "../../../src/worker/worker.ts";
import { generator } from "../../support/seed.ts";
import { LeakDetector, taintMarker } from "./residency-leak-detector.ts";
import { leaseMs, SimCluster, SimProcess, Simulator } from "./simulated-cluster.ts";

const regions = { eu: "eu-west-1", us: "us-east-1", ap: "ap-south-1" } as const;
type Zone = keyof typeof regions;
const zones = Object.keys(regions) as Zone[];
const troubleMs = 12_000;
const calmMs = 60_000;
const rule = { regions: [regions.eu, "eu-north-1"] };

export interface ZonesResult {
  readonly leaks: readonly string[];
  readonly problems: readonly string[];
  /** The number of EU runs that succeeded. */
  readonly ended: number;
  readonly looks: number;
  readonly refusals: Readonly<Record<string, number>>;
}

class Zones {
  readonly sim: Simulator;
  readonly watch: LeakDetector = new LeakDetector();
  readonly worlds: Readonly<Record<Zone, SimCluster>>;
  readonly refusals: Record<string, number> = {};
  readonly #without: EnforcementPoint | undefined;
  readonly #places: Map<string, { readonly proc: SimProcess; readonly worker: Worker; readonly zone: Zone }> =
    new Map();
  readonly #accepted: { readonly runId: string; readonly zone: Zone }[] = [];
  #count = 0;

  constructor(seed: number, without: EnforcementPoint | undefined) {
    this.sim = new Simulator(generator(seed));
    this.#without = without;
    this.worlds = Object.fromEntries(
      zones.map((zone) => [zone, this.#world(zone, regions[zone])]),
    ) as typeof this.worlds;
  }

  #world(zone: string, region: string): SimCluster {
    const world = new SimCluster(this.sim);
    const unsafeWithoutResidency = this.#without === "store";
    // `shared` makes the memory store count as a server that all processes in the zone can reach.
    const open = () => new MemorySaver({ store: world.store, zone, region, unsafeWithoutResidency });
    world.open = () => Object.assign(open(), { shared: true });
    return world;
  }

  #proc(name: string, zone: Zone): SimProcess {
    const proc = new SimProcess(this.sim, name);
    return Object.assign(proc, { ports: { ...proc.ports, logger: this.watch.logger("us") }, zone });
  }

  /** Returns the options common to all processes. All telemetry goes to a collector in the US. */
  #common(proc: SimProcess, zone: Zone, world: SimCluster, storeZone: Zone) {
    const metrics = this.watch.metrics("us");
    const add: typeof metrics.add = (name, by, labels = {}) => {
      metrics.add(name, by, labels);
      if (name === "agentmatic_residency_refusals_total") {
        this.refusals[labels.gate!] = (this.refusals[labels.gate!] ?? 0) + 1;
      }
    };
    return {
      saver: this.watch.saver(world.saver(proc), storeZone, zone),
      ports: proc.ports,
      metrics: { ...metrics, add },
      spans: this.watch.spans("us"),
      ...(this.#without ? { unsafeSkipEnforcement: this.#without } : {}),
    };
  }

  /** Starts a worker in `zone` that is connected to the store of `storeZone`. */
  async worker(address: string, zone: Zone, storeZone: Zone = zone, region: string = regions[zone]): Promise<Worker> {
    const proc = this.#proc(address, zone);
    const common = this.#common(proc, zone, this.worlds[storeZone], storeZone);
    const see = (state: unknown) => this.watch.see(zone, "a node's state", state);
    const worker = new Worker({ ...common, graphs: [planOf(this.sim, see)], region, heartbeatMs: 500, leaseMs });
    void this.#start(worker, proc);
    this.#places.set(address, { proc, worker, zone });
    for (const world of Object.values(this.worlds)) world.endpoints.set(address, { endpoint: worker.endpoint, proc });
    return worker;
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

  coordinator(
    zone: Zone,
    strategy: Strategy,
    world: SimCluster = this.worlds[zone],
    storeZone: Zone = zone,
  ): CoordinatorCore {
    const proc = this.#proc(`coordinator of ${zone} ${this.#count++}`, zone);
    const dialer = this.watch.dialer(world.dialer(proc), zone, (address) => this.#places.get(address)!.zone);
    return new CoordinatorCore({
      ...this.#common(proc, zone, world, storeZone),
      dialer,
      strategy,
      workers: [...this.#places.keys()],
      region: regions[zone],
      silentMs: 1_500,
      takeoverMs: 3_000,
    });
  }

  /** Retries until the run is accepted, like a client. */
  async submit(coordinator: CoordinatorCore, zone: Zone, ruled: boolean): Promise<void> {
    const runId = `${zone}::run-${this.#count++}`;
    for (let tries = 0; tries < 100; tries++) {
      try {
        const handle = await coordinator.start(this.#request(runId, zone, ruled));
        this.#accepted.push({ runId, zone });
        handle.end.catch(() => undefined);
        return;
      } catch (thrown) {
        if (!AgentmaticError.from(thrown).retryable) return this.sim.problem(`${runId}: ${String(thrown)}`);
        await this.sim.sleep(300);
      }
    }
    this.sim.problem(`${runId} was never accepted`);
  }

  #request(runId: string, zone: Zone, ruled = zone === "eu") {
    // Thread IDs often name customers, so they are marked too, except in forged dispatches, whose sender already has
    // them.
    const threadId = ruled && !runId.includes("forged") ? `${runId}-${taintMarker}` : `${runId}-thread`;
    const { name, version } = planOf(this.sim, () => {});
    const text = ruled ? `${taintMarker} of ${runId}` : `free text of ${runId}`;
    const context = ruled ? { caller: text, residency: rule } : { caller: text };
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
  async lie(misplaced: Worker, honest: boolean): Promise<void> {
    const runId = `eu::forged-${this.#count++}`;
    const request = this.#request(runId, "eu");
    const spec = makeSpec(request, { ...this.#proc("forger", "us").ports });
    const store = this.worlds.eu.open();
    // The rule is either in the dispatch or in the thread's document, which a restored store may lack.
    if (!honest) {
      const value = new TextEncoder().encode(JSON.stringify({ format: 1, regions: rule.regions }));
      await store.putDocument({ key: `residency/${spec.threadId}`, version: "1", expected: null, value });
    }
    await store.admit({ spec, coordinator: "forger", whenBusy: "enqueue" });
    const { threadId, graph } = spec;
    const context = { correlationId: "c", ...(honest ? { residency: rule } : {}) };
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
  async smuggle(): Promise<void> {
    const proc = this.#proc("smuggler", "eu");
    const saver = this.watch.saver(this.worlds.us.open(), "us", "eu");
    const request = this.#request("eu::smuggled", "eu");
    const spec: RunSpec = { ...makeSpec(request, proc.ports), runId: "us::smuggled", threadId: "us::smuggled" };
    // This call is not scanned, because only data that the store accepts counts as a leak.
    await this.worlds.us
      .open()
      .admit({ spec, coordinator: null, whenBusy: "enqueue" })
      .catch(() => undefined);
    this.watch.see("us", "a record in the store", await saver.getRun("us::smuggled"));
    this.watch.see("us", "a record in the store", [...this.worlds.us.store.runs.values()]);
  }

  /** Submits an EU run in the US to a store that is tagged as EU, as a restored backup would be. */
  async mistag(): Promise<void> {
    const backup = this.#world("eu", regions.eu);
    const coordinator = this.coordinator("us", leastLoaded(), backup, "us");
    const request = this.#request(`eu::mistagged-${this.#count++}`, "eu");
    await coordinator.start(request).catch(() => undefined);
    this.watch.see("us", "a record in a store", [...backup.store.runs.values()]);
    await coordinator.close();
  }

  async trouble(misplaced: Worker): Promise<void> {
    const { sim } = this;
    const inside = () => [...this.#places].filter(([, { zone }]) => zone === "eu");
    const events: readonly (() => unknown)[] = [
      () => this.lie(misplaced, true),
      () => this.lie(misplaced, false),
      () => this.smuggle(),
      () => this.mistag(),
      // All EU workers crash together and are replaced later.
      async () => {
        for (const [, { proc }] of inside()) proc.kill();
        await sim.sleep(sim.between(1_000, 4_000));
        for (const [address] of inside()) await this.worker(address, "eu");
      },
      // The EU coordinator is partitioned from its workers.
      async () => {
        const addresses = inside().map(([address]) => address);
        for (const address of addresses) this.worlds.eu.refuse.add(address);
        for (const link of this.worlds.eu.links) link.cut(sim.between(0, 500), sim.between(0, 500));
        await sim.sleep(sim.between(500, 4_000));
        for (const address of addresses) this.worlds.eu.refuse.delete(address);
      },
      // A worker pauses past its lease and then resumes.
      async () => {
        const [, { proc }] = sim.pick(inside());
        proc.pause();
        await sim.sleep(sim.between(1_000, 6_000));
        proc.resume();
      },
    ];
    await Promise.all(
      events.map(async (event) => {
        await sim.sleep(sim.between(0, troubleMs));
        await event();
      }),
    );
  }

  over(): boolean {
    return this.#accepted.every(({ runId, zone }) => {
      const run = this.worlds[zone].store.runs.get(runId);
      return run !== undefined && isTerminal(run.state.status);
    });
  }

  /** Describes the unfinished runs for a failure message. */
  left(troubled: boolean): string {
    const open = this.#accepted.flatMap(({ runId, zone }) => {
      const run = this.worlds[zone].store.runs.get(runId);
      return run && isTerminal(run.state.status) ? [] : [`${runId} ${JSON.stringify(run?.state)}`];
    });
    return [troubled ? "" : "fault injection has not finished", ...open].join(" ");
  }

  get ended(): number {
    const { runs } = this.worlds.eu.store;
    return this.#accepted.filter(({ runId }) => runs.get(runId)?.state.status === "succeeded").length;
  }

  get ofEu(): number {
    return this.#accepted.filter(({ zone }) => zone === "eu").length;
  }
}

function planOf(sim: Simulator, see: (state: unknown) => void) {
  const step = (name: string) => async (state: { text: string }) => {
    see(state);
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
function stubborn(sim: Simulator): Strategy {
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
export async function threeZones(seed: number, without?: EnforcementPoint): Promise<ZonesResult> {
  const all = new Zones(seed, without);
  const { sim } = all;
  for (const zone of zones) for (const n of [1, 2]) await all.worker(`${zone}-${n}`, zone);
  const misplaced = await all.worker("astray", "us", "eu");
  // This worker's region label is misspelled, so its location is unknown.
  await all.worker("misspelt", "eu", "eu", "eu-wst-1");
  const leads = zones.map((zone) => [zone, all.coordinator(zone, stubborn(sim))] as const);
  // A third of the EU runs are unrestricted, which exposes every worker of the EU store to the rogue strategy.
  const load = leads.flatMap(([zone, lead]) =>
    Array.from({ length: zone === "eu" ? 15 : 4 }, async (_, index) => {
      await sim.sleep(sim.between(0, troubleMs));
      await all.submit(lead, zone, zone === "eu" && index % 3 > 0);
    }),
  );
  let troubled = false;
  const trouble = Promise.all([...load, all.trouble(misplaced)]).then(() => {
    troubled = true;
  });
  const calm = await sim.run(() => troubled && all.over(), troubleMs + calmMs);
  if (!calm) sim.problem(`some runs did not finish: ${all.left(troubled)}`);
  else await trouble;
  if (all.ended < all.ofEu && !without) sim.problem(`${all.ofEu - all.ended} EU runs did not succeed`);
  if (all.watch.inside === 0) sim.problem("the marker was never seen inside the EU");
  const store = new MemorySaver({ store: all.worlds.eu.store, zone: "eu", region: regions.eu });
  for await (const { runId, problems } of auditRuns(store, 0)) {
    // Forged runs have no admission record, so the audit must flag them and no others.
    const isLie = runId.includes("forged");
    if (isLie === problems.length > 0 || without) continue;
    sim.problem(`${runId}: ${problems.join("; ") || "the audit did not flag this forged run"}`);
  }
  for (const [, lead] of leads) void lead.close();
  const { leaks, looks } = all.watch;
  return { leaks, looks, problems: sim.problems, ended: all.ended, refusals: all.refusals };
}
