/**
 * Three zones in virtual time, from one seed, under everything that could take a run of the EU out of it: the EU cut off,
 * all of its workers dead, a worker of another zone that has the EU's store, wrong labels and tags, a coordinator that lies,
 * a strategy that has its own mind, and a worker that thaws. Whatever is seen outside of the EU is searched for a mark that
 * all of its runs carry. In the end nothing is wrong any more, and all of them must have come to their ends, inside.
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
  /** Runs of the EU that ended well. */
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
    // As a server that all processes of a zone reach.
    const open = () => new MemorySaver({ store: world.store, zone, region, unsafeWithoutResidency });
    world.open = () => Object.assign(open(), { shared: true });
    return world;
  }

  #proc(name: string, zone: Zone): SimProcess {
    const proc = new SimProcess(this.sim, name);
    return Object.assign(proc, { ports: { ...proc.ports, logger: this.watch.logger("us") }, zone });
  }

  /** What every process has: telemetry goes to a collector in the US, whoever sends it. */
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

  /** `storeZone`: whose store it was given. */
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

  /** Submits until it is accepted, as a client does. */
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
    // Threads are called what their callers like, after customers as a rule. What a liar knows he knows.
    const threadId = ruled && !runId.includes("lie") ? `${runId}-${taintMarker}` : `${runId}-thread`;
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

  /** A worker of another zone has the EU's store. Somebody sends it a run of the EU, and says of the rule what he likes. */
  async lie(misplaced: Worker, honest: boolean): Promise<void> {
    const runId = `eu::lie-${this.#count++}`;
    const request = this.#request(runId, "eu");
    const spec = makeSpec(request, { ...this.#proc("liar", "us").ports });
    const store = this.worlds.eu.open();
    // With the documents of a store that was restored without them, or with them.
    if (!honest) {
      const value = new TextEncoder().encode(JSON.stringify({ format: 1, regions: rule.regions }));
      await store.putDocument({ key: `residency/${spec.threadId}`, version: "1", expected: null, value });
    }
    await store.admit({ spec, coordinator: "liar", whenBusy: "enqueue" });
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

  /** Somebody writes a run of the EU straight into the store of the US, under an id that is the US' own. */
  async smuggle(): Promise<void> {
    const proc = this.#proc("smuggler", "eu");
    const saver = this.watch.saver(this.worlds.us.open(), "us", "eu");
    const request = this.#request("eu::smuggled", "eu");
    const spec: RunSpec = { ...makeSpec(request, proc.ports), runId: "us::smuggled", threadId: "us::smuggled" };
    // What is refused has not got into the store: only what is there afterwards counts.
    await this.worlds.us
      .open()
      .admit({ spec, coordinator: null, whenBusy: "enqueue" })
      .catch(() => undefined);
    this.watch.see("us", "a record in the store", await saver.getRun("us::smuggled"));
    this.watch.see("us", "a record in the store", [...this.worlds.us.store.runs.values()]);
  }

  /** An application in the US has a store with the EU's tag on it, as a restored backup has. */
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
      // All of the EU's workers die at once, and others come a while later.
      async () => {
        for (const [, { proc }] of inside()) proc.kill();
        await sim.sleep(sim.between(1_000, 4_000));
        for (const [address] of inside()) await this.worker(address, "eu");
      },
      // The EU is cut off from the rest, and its coordinator from its workers.
      async () => {
        const addresses = inside().map(([address]) => address);
        for (const address of addresses) this.worlds.eu.refuse.add(address);
        for (const link of this.worlds.eu.links) link.cut(sim.between(0, 500), sim.between(0, 500));
        await sim.sleep(sim.between(500, 4_000));
        for (const address of addresses) this.worlds.eu.refuse.delete(address);
      },
      // One stands still past its lease, and goes on.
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

  /** True once every run is over. */
  over(): boolean {
    return this.#accepted.every(({ runId, zone }) => {
      const run = this.worlds[zone].store.runs.get(runId);
      return run !== undefined && isTerminal(run.state.status);
    });
  }

  /** Those that are not. */
  left(troubled: boolean): string {
    const open = this.#accepted.flatMap(({ runId, zone }) => {
      const run = this.worlds[zone].store.runs.get(runId);
      return run && isTerminal(run.state.status) ? [] : [`${runId} ${JSON.stringify(run?.state)}`];
    });
    return [troubled ? "" : "trouble goes on", ...open].join(" ");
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

/** Remembers every worker that it was ever shown, and now and then chooses one of them, whatever it is asked for. */
function stubborn(sim: Simulator): Strategy {
  const known = new Map<string, WorkerView>();
  const usual = leastLoaded();
  return {
    name: "stubborn",
    choose: (workers, run, eligible) => {
      for (const worker of [...workers, ...eligible]) known.set(worker.address, worker);
      return sim.chance(0.3) ? sim.pick([...known.values()]) : usual.choose(workers, run, eligible);
    },
  };
}

/** `without`: a gate that is switched off. */
export async function threeZones(seed: number, without?: EnforcementPoint): Promise<ZonesResult> {
  const all = new Zones(seed, without);
  const { sim } = all;
  for (const zone of zones) for (const n of [1, 2]) await all.worker(`${zone}-${n}`, zone);
  const misplaced = await all.worker("astray", "us", "eu");
  // Its label is misspelt: nobody knows where it is.
  await all.worker("misspelt", "eu", "eu", "eu-wst-1");
  const leads = zones.map((zone) => [zone, all.coordinator(zone, stubborn(sim))] as const);
  // A third of the EU's runs have no rule: they go to any worker of its store, and its strategy gets to know them all.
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
  if (!calm) sim.problem(`not every run came to its end: ${all.left(troubled)}`);
  else await trouble;
  if (all.ended < all.ofEu && !without) sim.problem(`${all.ofEu - all.ended} runs of the EU did not succeed`);
  if (all.watch.inside === 0) sim.problem("the mark was not seen where it belongs");
  const store = new MemorySaver({ store: all.worlds.eu.store, zone: "eu", region: regions.eu });
  for await (const { runId, problems } of auditRuns(store, 0)) {
    // A run that was smuggled into the store was admitted by nobody, and is found by that.
    const isLie = runId.includes("lie");
    if (isLie === problems.length > 0 || without) continue;
    sim.problem(`${runId}: ${problems.join("; ") || "nobody has admitted it, and it was not found"}`);
  }
  for (const [, lead] of leads) void lead.close();
  const { leaks, looks } = all.watch;
  return { leaks, looks, problems: sim.problems, ended: all.ended, refusals: all.refusals };
}
