/**
 * Tests the durability guarantee with two coordinators and three workers in virtual time. Random faults are injected
 * for a while, and once they stop every accepted run must finish. No superstep may be committed twice, no stored task
 * may run again, and no input may be applied twice.
 */
import { CoordinatorCore } from "../../../src/coordinator/coordinator-core.ts";
import type { CoordinatorOptions } from "../../../src/coordinator/options.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Plan } from "../../../src/graph/execution-plan.ts";
import type { NodeContext } from "../../../src/graph/nodes/node-context.ts";
import { Annotation, decodeValue, END, encodeValue, MemorySaver, Send, START, StateGraph } from "../../../src/mod.ts";
import type { RunEvent } from "../../../src/run/events/run-event.ts";
import { isTerminal, type RunStatus } from "../../../src/run/record.ts";
import type { RunRequest } from "../../../src/run/runner.ts";
import type { RunEnd } from "../../../src/run/worker-protocol.ts";
import { Worker } from "../../../src/worker/worker.ts";
import { generator } from "../../support/seed.ts";
import { leaseMs, SimCluster, SimProcess, Simulator } from "./simulated-cluster.ts";
import { SimConsensus } from "./simulated-consensus.ts";

const troubleMs = 15_000;
/** All runs must finish within this time after the faults stop. */
const calmMs = 30_000;
const attemptsMax = 30;
const takeoverMs = 3_000;
const addresses = ["w0", "w1", "w2"];

interface Request {
  readonly runId: string;
  readonly threadId: string;
  readonly graph: string;
  readonly resume: boolean;
  /** The log entries that the run writes if it succeeds. */
  readonly full: readonly string[];
  cancelled: boolean;
  accepted: boolean;
}

interface Node {
  readonly proc: SimProcess;
  readonly address: string;
  readonly worker: Worker;
  /** Starts a replacement process. */
  readonly again: () => void;
}

/** Spreads runs over two priorities, and over two fairness keys and no key. */
function turnsOf(runId: string): Pick<RunRequest, "key" | "priority"> {
  const code = runId.charCodeAt(runId.length - 1);
  const priority = code % 2 === 0 ? "high" : "low";
  return code % 3 === 0 ? { priority } : { priority, key: `tenant ${code % 3}` };
}

interface Lead {
  readonly proc: SimProcess;
  readonly coordinator: CoordinatorCore;
  readonly again: () => void;
}

class Torture {
  readonly sim: Simulator;
  readonly world: SimCluster;
  readonly plans: readonly Plan[];
  readonly nodes: Node[] = [];
  readonly leads: Lead[] = [];
  readonly requests: Request[] = [];
  readonly ends: { readonly lead: Lead; readonly runId: string; end?: RunEnd; error?: unknown }[] = [];
  /** With one slot, a worker has fewer permits than there are coordinators. */
  readonly #slots: number;
  /** Set in peer mode, where each worker is also a coordinator. */
  readonly group: SimConsensus | undefined;
  readonly #visits: boolean;
  readonly #calls: boolean;
  #names = 0;
  #open = 0;

  constructor(random: () => number, { peers = false, visits = false, calls = false }: TortureOptions) {
    this.#visits = visits;
    this.#calls = calls;
    this.sim = new Simulator(random);
    this.group = peers ? new SimConsensus(this.sim, addresses.length) : undefined;
    // Peers can declare a process dead before the takeover timeout, so P4 is not checked for them.
    this.world = new SimCluster(this.sim, peers ? 0 : takeoverMs);
    this.#slots = this.sim.pick([1, 3, 3]);
    this.plans = this.#makePlans();
  }

  #makePlans(): Plan[] {
    const state = () => ({
      run: Annotation<string>(),
      log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
      rounds: Annotation<number>(),
    });
    const does =
      (name: string, maxMs: number) =>
      async (at: { run: string }, ctx: NodeContext): Promise<{ log: string[] }> => {
        this.world.witness.started(ctx.threadId, ctx.taskId, ctx.checkpointId, ctx.epoch);
        ctx.stream({ name });
        await this.#nodeSleep(ctx, this.sim.between(0, maxMs));
        return { log: [`${at.run}:${name}`] };
      };
    const chain = new StateGraph(state())
      .addNode("one", does("one", 600))
      .addNode("two", does("two", 1_500))
      .addNode("three", does("three", 300))
      .addEdge(START, "one")
      .addEdge("one", "two")
      .addEdge("two", "three");
    const fan = new StateGraph(state())
      .addNode("split", does("split", 100))
      .addNode("side", does("side", 2_000))
      .addNode<{ run: string; item: number }>("work", async (item, ctx) => {
        return await does(`work${item.item}`, 2_000)(item, ctx);
      })
      .addNode("join", does("join", 100))
      .addEdge(START, "split")
      .addEdge("split", "side")
      .addConditionalEdges("split", (s) => [1, 2, 3].map((item) => new Send("work", { run: s.run, item })), ["work"])
      .addEdge(["side", "work"], "join")
      .addEdge("join", END);
    const loop = new StateGraph(state())
      .addNode("turn", async (s, ctx) => {
        const { log } = await does(`turn${s.rounds}`, 400)(s, ctx);
        return { log, rounds: s.rounds + 1 };
      })
      .addEdge(START, "turn")
      .addConditionalEdges("turn", (s) => (s.rounds < 4 ? "turn" : END));
    const ask = new StateGraph(state())
      .addNode("before", does("before", 200))
      .addNode("other", does("other", 800))
      .addNode("ask", async (s, ctx) => {
        this.world.witness.started(ctx.threadId, ctx.taskId, ctx.checkpointId, ctx.epoch);
        const answer = ctx.interrupt<string>("well?");
        await this.#nodeSleep(ctx, this.sim.between(0, 300));
        return { log: [`${s.run}:${answer}`] };
      })
      .addEdge(START, "before")
      .addEdge("before", "ask")
      .addEdge("before", "other");
    return [
      chain.plan({ name: "chain" }),
      fan.plan({ name: "fan" }),
      loop.plan({ name: "loop" }),
      ask.plan({ name: "ask" }),
    ];
  }

  /** Simulates work that does not finish while its process is paused. */
  async #nodeSleep(ctx: NodeContext, delayMs: number): Promise<void> {
    const owner = this.nodes.find(({ proc }) => proc.name === ctx.config.process);
    await this.sim.sleep(delayMs);
    await owner?.proc.turn();
  }

  /** Starts a worker and, in peer mode, its coordinator. */
  async add(address: string): Promise<void> {
    const again = () => void this.add(address);
    const { proc, worker } = await this.#addWorker(address, again);
    if (!this.group || !proc.alive) return;
    this.addLead(proc, { ownership: this.group.ownership(address, proc), workerId: worker.id }, again);
  }

  async #addWorker(address: string, again: () => void): Promise<Node> {
    const proc = new SimProcess(this.sim, `${address}#${this.#names++}`);
    const worker = new Worker({
      graphs: this.plans,
      saver: this.world.saver(proc),
      ports: proc.ports,
      name: address,
      slots: this.#slots,
      heartbeatMs: 500,
      leaseMs,
      config: { process: proc.name },
    });
    const node = { proc, address, worker, again };
    for (;;) {
      try {
        await worker.start();
        break;
      } catch {
        await this.sim.sleep(100);
      }
    }
    this.nodes.push(node);
    this.world.endpoints.set(address, { endpoint: worker.endpoint, proc });
    return node;
  }

  addLead(
    proc: SimProcess = new SimProcess(this.sim, `c#${this.#names++}`),
    peer?: CoordinatorOptions["peer"],
    again: () => void = () => this.addLead(),
  ): void {
    const coordinator = new CoordinatorCore({
      saver: this.world.saver(proc),
      dialer: this.#calls ? this.world.callDialer(proc) : this.world.dialer(proc),
      workers: addresses,
      ...(peer ? { peer } : {}),
      ports: proc.ports,
      silentMs: 1_500,
      takeoverMs,
      // With a limit of one, a leaked concurrency slot blocks its key forever and fails the test.
      queue: { perKey: { concurrency: 1 } },
    });
    const lead = { proc, coordinator, again };
    this.leads.push(lead);
    void this.#connect(lead);
  }

  async #connect({ proc, coordinator }: Lead): Promise<void> {
    while (proc.alive) {
      try {
        return await coordinator.connect();
      } catch {
        await this.sim.sleep(100);
      }
    }
  }

  /**
   * Simulates a request on an edge runtime. Its coordinator submits or joins one run and then closes or crashes,
   * possibly before the run finishes.
   */
  async visit(runId: string, call?: RunRequest): Promise<boolean> {
    const { sim } = this;
    const proc = new SimProcess(sim, `c#${this.#names++}`);
    const coordinator = new CoordinatorCore({
      saver: this.world.saver(proc),
      dialer: this.world.dialer(proc),
      workers: [sim.pick(addresses)],
      ports: proc.ports,
      silentMs: 1_500,
      takeoverMs,
      requestScoped: true,
    });
    const work = async (): Promise<boolean> => {
      try {
        if (call) await coordinator.accept(call);
        else await (await coordinator.join(runId, sim.chance(0.5) ? ["values"] : [])).end;
        return true;
      } catch (thrown) {
        const { code, message } = AgentmaticError.from(thrown);
        if (code !== "Unavailable" && code !== "NotFound") sim.problem(`edge request for ${runId} failed: ${code} ${message}`);
        return false;
      }
    };
    const done = await Promise.race([work(), sim.sleep(sim.between(0, 5_000)).then(() => false)]);
    if (sim.chance(0.3)) this.#kill(proc);
    else void coordinator.close();
    return done;
  }

  /** Retries until the run is accepted, like a client. */
  async submit(request: Request): Promise<void> {
    this.requests.push(request);
    this.#open++;
    const plan = this.plans.find(({ name }) => name === request.graph)!;
    const input = request.resume
      ? { kind: "one", value: "answer" }
      : { run: request.runId, log: [`${request.runId}:input`], rounds: 0 };
    const call: RunRequest = {
      runId: request.runId,
      threadId: request.threadId,
      graph: { name: plan.name, version: plan.version },
      kind: request.resume ? "resume" : "input",
      input: encodeValue(input),
      maxSteps: 25,
      ...turnsOf(request.runId),
      events: this.sim.chance(0.5) ? ["values", "custom"] : [],
    };
    for (;;) {
      if (this.#visits && this.sim.chance(0.8)) {
        if (await this.visit(call.runId!, call)) break;
        continue;
      }
      const lead = this.sim.pick(this.leads.filter(({ proc }) => proc.alive));
      const started = lead ? this.#start(lead, call, request) : Promise.resolve(false);
      const accepted = await Promise.race([started, this.sim.sleep(5_000).then(() => false)]);
      if (accepted) break;
      await this.sim.sleep(this.sim.between(10, 500));
    }
    request.accepted = true;
    this.#open--;
  }

  async #start(lead: Lead, call: RunRequest, request: Request): Promise<boolean> {
    try {
      const handle = await lead.coordinator.start(call);
      const seen: (typeof this.ends)[number] = { lead, runId: handle.runId };
      this.ends.push(seen);
      handle.end.then(
        (end) => {
          seen.end = end;
        },
        (error) => {
          seen.error = error;
        },
      );
      void this.#follow(handle.events, request, lead);
      return true;
    } catch (thrown) {
      const { code, message } = AgentmaticError.from(thrown);
      if (code !== "Unavailable") this.sim.problem(`starting ${call.runId} failed: ${code} ${message}`);
      return false;
    }
  }

  /** Subscribes to a run and reports missing or out-of-order events (P16). */
  async #follow(events: AsyncIterable<RunEvent>, request: Request, lead: Lead): Promise<void> {
    const { runId, threadId } = request;
    const seen: number[] = [];
    let epoch = 0;
    let spoke = 0;
    try {
      for await (const event of events) {
        if (event.epoch < epoch) this.sim.problem(`run ${runId}: event epoch ${event.epoch} followed ${epoch}`);
        epoch = event.epoch;
        if (event.kind === "values") {
          if (event.seq <= (seen.at(-1) ?? 0))
            this.sim.problem(`run ${runId}: values event ${event.seq} followed ${seen.at(-1)}`);
          seen.push(event.seq);
        } else if (event.kind === "retract") {
          spoke = 0;
        } else if (event.kind === "custom") {
          if (spoke !== 0 && spoke < event.epoch && !this.#committed(threadId, spoke)) {
            this.sim.problem(`run ${runId}: events of epoch ${spoke} were not retracted before epoch ${event.epoch}`);
          }
          spoke = event.epoch;
        }
      }
    } catch {
      // A stream that fails has no silent gap. The run's result is checked separately.
      return;
    }
    if (!lead.proc.alive || seen.length === 0) return;
    const rows = [...(this.world.store.threads.get(threadId)?.rows.values() ?? [])];
    const all = rows.filter(({ checkpoint }) => checkpoint.runId === runId).map(({ seq }) => seq);
    const missing = all.filter((seq) => seq > seen[0]! && !seen.includes(seq));
    if (missing.length > 0) this.sim.problem(`run ${runId}: missing values events ${missing}, received ${seen}`);
  }

  /** Returns true if the epoch made a commit, in which case its events need not be retracted. */
  #committed(threadId: string, epoch: number): boolean {
    return [...(this.world.store.threads.get(threadId)?.rows.values() ?? [])].some((row) => row.epoch === epoch);
  }

  async cancel(request: Request): Promise<void> {
    request.cancelled = true;
    for (let tries = 0; tries < 50; tries++) {
      const lead = this.sim.pick(this.leads.filter(({ proc }) => proc.alive));
      const asked = lead?.coordinator.cancel(request.runId) ?? Promise.reject(new Error("no live coordinator"));
      const done = await Promise.race([
        asked.then(
          () => true,
          () => false,
        ),
        this.sim.sleep(3_000).then(() => false),
      ]);
      if (done) return;
      await this.sim.sleep(200);
    }
  }

  async trouble(untilMs: number): Promise<void> {
    const { sim, world } = this;
    let deaths = 0;
    while (sim.nowMs < untilMs) {
      await sim.sleep(sim.between(50, 1_500));
      const what = sim.random();
      const node = sim.pick(this.nodes.filter(({ proc }) => proc.alive));
      const lead = sim.pick(this.leads.filter(({ proc }) => proc.alive));
      if (!node || !lead) continue;
      if (what < 0.3) {
        const link = sim.pick([...world.links]);
        link?.cut(sim.between(0, 3_000), sim.chance(0.5) ? 0 : sim.between(0, 3_000));
      } else if (what < 0.5) {
        const proc = sim.chance(0.7) ? node.proc : lead.proc;
        proc.pause();
        sim.after(sim.between(100, 7_000), () => proc.resume());
      } else if (what < 0.6) {
        world.outage(sim.chance(0.6) ? node.proc : lead.proc, sim.between(100, 5_000));
      } else if (what < 0.75 && deaths < 4) {
        deaths++;
        this.#kill(node.proc);
        sim.after(sim.between(0, 4_000), node.again);
      } else if (what < 0.85 && this.leads.filter(({ proc }) => proc.alive).length > 1) {
        this.#kill(lead.proc);
        sim.after(sim.between(0, 4_000), lead.again);
      } else if (what < 0.93) {
        sim.note(`${node.proc.name} drains`);
        void this.#drain(node);
      } else await this.#tidyUp();
    }
  }

  async #drain({ proc, worker, again }: Node): Promise<void> {
    await worker.drain(this.sim.between(0, 1_000));
    const lead = this.leads.find((one) => one.proc === proc);
    if (lead) {
      await lead.coordinator.close();
      // A process that was killed while draining has already been replaced.
      if (!proc.alive) return;
    }
    this.#kill(proc);
    again();
  }

  /** Checks that deleting a busy thread is rejected (P3). */
  async #tidyUp(): Promise<void> {
    const { store } = this.world;
    const used = [...store.threads].find(([, { activeRun }]) => activeRun !== null);
    if (!used) return;
    const [threadId] = used;
    await new MemorySaver({ store }).deleteThread(threadId).then(
      () => this.sim.problem(`thread ${threadId} was deleted during a run`),
      () => {},
    );
  }

  #kill(proc: SimProcess): void {
    if (!proc.alive) return;
    proc.kill();
    for (const link of this.world.links) {
      if (link.coordinator === proc || link.worker === proc) link.cut(this.sim.between(0, 50), this.sim.between(0, 50));
    }
  }

  calm(): void {
    this.world.faults = 0;
    if (this.group) this.group.faults = 0;
    this.world.endOutages();
    for (const { proc } of [...this.nodes, ...this.leads]) proc.resume();
  }

  status(runId: string): RunStatus | "absent" {
    return this.world.store.runs.get(runId)?.state.status ?? "absent";
  }

  get done(): boolean {
    if (this.sim.problems.length > 0) return true;
    if (this.#open > 0) return false;
    const ended = (runId: string) => this.status(runId) !== "absent" && isTerminal(this.status(runId) as RunStatus);
    if (!this.requests.every(({ runId }) => ended(runId))) return false;
    return this.ends.every(({ lead, end, error }) => !lead.proc.alive || end || error);
  }

  async check(): Promise<void> {
    const { sim } = this;
    const saver = new MemorySaver({ store: this.world.store });
    for (const { runId, end, error, lead } of this.ends) {
      if (error && lead.proc.alive) sim.problem(`waiting for ${runId} failed: ${AgentmaticError.from(error).message}`);
      if (end && end.status !== this.status(runId))
        sim.problem(`${runId} is ${this.status(runId)} but was reported as ${end.status}`);
    }
    for (const request of this.requests) {
      const { runId, threadId, full } = request;
      const status = this.status(runId);
      const allowed = ["succeeded", ...(request.cancelled ? ["cancelled"] : [])];
      if (request.graph === "ask" && !request.resume) allowed.push("interrupted");
      if (!allowed.includes(status)) {
        const { state } = this.world.store.runs.get(runId)!;
        sim.problem(`${runId} is ${status}: ${JSON.stringify(state.outcome)} ${JSON.stringify(state.history)}`);
      }
      const stored = await saver.get(threadId, "");
      const log = stored ? (decodeValue(stored.checkpoint.values.log!) as string[]) : [];
      const mine = log.filter((entry) => full.includes(entry));
      if (new Set(mine).size !== mine.length) sim.problem(`${runId} wrote twice: ${mine.join(" ")}`);
      if (status === "succeeded" && mine.length !== full.length) {
        sim.problem(`${runId} succeeded without ${full.filter((entry) => !mine.includes(entry)).join(" ")}`);
      }
    }
    for (const [runId, { state }] of this.world.store.runs) {
      if (state.attempt > attemptsMax) sim.problem(`${runId} took ${state.attempt} attempts`);
    }
    for (const { thread, id } of [...this.world.store.threads].map(([id, thread]) => ({ thread, id }))) {
      if (thread.activeRun !== null) sim.problem(`thread ${id} still has the active run ${thread.activeRun}`);
    }
  }
}

function entries(runId: string, graph: string, threadId: string): Request {
  const names: Record<string, string[]> = {
    chain: ["input", "one", "two", "three"],
    fan: ["input", "split", "side", "work1", "work2", "work3", "join"],
    loop: ["input", "turn0", "turn1", "turn2", "turn3"],
    ask: ["input", "before"],
  };
  const full = names[graph]!.map((name) => `${runId}:${name}`);
  return { runId, threadId, graph, resume: false, full, cancelled: false, accepted: false };
}

export interface TortureResult {
  /** The invariant violations. */
  readonly problems: readonly string[];
  readonly trace: readonly string[];
  readonly starts: number;
}

export interface TortureOptions {
  /** Makes each worker a coordinator too. */
  readonly peers?: boolean;
  /** Submits and joins most runs through request-scoped coordinators. */
  readonly visits?: boolean;
  /** Reaches workers with one call per run, like the fetch transport. */
  readonly calls?: boolean;
}

/** Runs one simulation. The same seed always produces the same history. */
export async function torture(seed: number, options: TortureOptions = {}): Promise<TortureResult> {
  const { peers = false, visits = false } = options;
  const world = new Torture(generator(seed), options);
  const { sim } = world;
  const scene = (async () => {
    await Promise.all(addresses.map((address) => world.add(address)));
    if (!peers) for (let n = 0; n < 2; n++) world.addLead();
    await sim.sleep(50);
    world.world.faults = sim.pick([0, 0.02, 0.1, 0.25]);
    if (world.group) world.group.faults = sim.pick([0, 0.05, 0.2]);
    const clients: Promise<void>[] = [];
    for (let i = 0; i < 12; i++) {
      clients.push(
        (async () => {
          await sim.sleep(sim.between(0, troubleMs * 0.8));
          const graph = sim.pick(["chain", "fan", "loop", "ask"]);
          // Most runs share a thread. Runs that interrupt get their own, so that new input cannot discard the
          // interrupt.
          const threadId = graph === "ask" ? `own${i}` : sim.pick(["t0", "t1", "t2", `own${i}`]);
          const request = entries(`r${i}`, graph, threadId);
          await world.submit(request);
          for (let left = visits ? sim.between(0, 4) : 0; left > 1; left--) {
            if (sim.chance(0.5)) await sim.sleep(sim.between(0, 1_000));
            void world.visit(request.runId);
          }
          if (sim.chance(0.15)) {
            await sim.sleep(sim.between(0, 2_000));
            await world.cancel(request);
          }
          if (graph !== "ask") return;
          while (!isTerminal(world.status(request.runId) as RunStatus)) await sim.sleep(200);
          if (world.status(request.runId) !== "interrupted") return;
          const full = [`${request.runId}:other`, `${request.runId}:answer`];
          await world.submit({ ...request, runId: `${request.runId}b`, resume: true, full, cancelled: false });
        })(),
      );
    }
    await world.trouble(troubleMs);
    world.calm();
    // Waits for the last crashed processes to be replaced.
    await sim.sleep(4_500);
    await Promise.all(clients);
  })();
  let over = false;
  scene.then(
    () => {
      over = true;
    },
    (thrown: unknown) => {
      sim.problem(`the scenario threw: ${thrown instanceof Error ? thrown.stack : String(thrown)}`);
    },
  );
  const settled = await sim.run(() => sim.problems.length > 0 || (over && world.done), troubleMs + calmMs);
  if (!settled) {
    const open = world.requests.filter(({ runId }) => !isTerminal(world.status(runId) as RunStatus));
    for (const { runId, threadId } of open) {
      const run = world.world.store.runs.get(runId);
      const active = world.world.store.threads.get(threadId)?.activeRun;
      sim.problem(`${runId} never finished (active run of ${threadId}: ${active}): ${JSON.stringify({ ...run?.state })}`);
    }
    for (const { runId, lead, end, error } of world.ends) {
      if (lead.proc.alive && !end && !error && isTerminal(world.status(runId) as RunStatus)) {
        sim.problem(`${runId} is ${world.status(runId)}, but its subscriber on ${lead.proc.name} was not notified`);
      }
    }
    if (sim.problems.length === 0) sim.problem("the clients did not finish");
  }
  if (sim.problems.length === 0) await world.check();
  if (sim.problems.length === 0) {
    for (const { proc, coordinator } of world.leads) if (proc.alive) void coordinator.close();
    await sim.run(() => false, 30_000);
    const left = sim.pending().filter((owner) => owner.startsWith("c#"));
    if (left.length > 0) sim.problem(`closed coordinators leaked timers: ${[...new Set(left)].join(" ")}`);
  }
  return { problems: sim.problems, trace: sim.trace, starts: world.world.witness.starts };
}
