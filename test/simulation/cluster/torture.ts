/**
 * Tests the durability guarantee with two coordinators and three workers in virtual time. Random faults are injected
 * for a while, and once they stop every accepted run must finish. No superstep may be committed twice, no stored task
 * may run again, and no input may be applied twice.
 */
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import type { CoordinatorOptions } from "../../../src/cluster/coordinator/options.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import type { NodeContext } from "../../../src/engine/graph/nodes/node-context.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { Annotation, END, MemorySaver, Send, START, StateGraph } from "../../../src/mod.ts";
import { jobIntervalsMs } from "../../../src/run/background-job.ts";
import { isEnding, isTerminal, type RunStatus } from "../../../src/run/run-record.ts";
import type { RunHandle, RunRequest } from "../../../src/run/runner-interface.ts";
import type { RunEnd } from "../../../src/run/worker-protocol-types.ts";
import { WakeUps } from "../../../src/scheduler/wake-ups/wake-ups.ts";
import { decodeValue, encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { sendSignal } from "../../../src/storage/waits/messages/send-signal.ts";
import { generator } from "../../support/seed.ts";
import { checkAtRandomMoments } from "./check-at-random-moments.ts";
import { leaseMs, SimCluster, SimProcess, Simulator } from "./simulated-cluster.ts";
import { SimConsensus } from "./simulated-consensus.ts";

const faultPhaseMs = 15_000;
/** All runs must finish within this time after the faults stop. The pause of a dead coordinator first waits for the poll of another. */
const recoveryPhaseMs = 30_000 + jobIntervalsMs.wakeUps;
const maxAttempts = 30;
/** The default `maxAttempts`. One seed in thousands takes this many workers from one run, which is then rightly dead-lettered. */
const deadLetterLosses = 5;
const takeoverMs = 3_000;
/** The run of the graph `wait` gets these signals. */
const payloads = ["first", "second"];
const addresses = ["w0", "w1", "w2"];

interface Request {
  readonly runId: string;
  readonly threadId: string;
  readonly graph: string;
  /** The ID of the run that this request answers. */
  readonly answers?: string;
  /** The log entries that the run writes if it succeeds. */
  readonly expectedLog: readonly string[];
  cancelled: boolean;
  accepted: boolean;
}

interface WorkerProcess {
  readonly proc: SimProcess;
  readonly address: string;
  readonly worker: Worker;
  /** Starts a replacement process. */
  readonly restart: () => void;
}

/** Spreads runs over two priorities, and over two fairness keys and no key. */
function queueOptionsFor(runId: string): Pick<RunRequest, "key" | "priority"> {
  const code = runId.charCodeAt(runId.length - 1);
  const priority = code % 2 === 0 ? "high" : "low";
  return code % 3 === 0 ? { priority } : { priority, key: `tenant ${code % 3}` };
}

interface CoordinatorProcess {
  readonly proc: SimProcess;
  readonly coordinator: CoordinatorCore;
  readonly wakeUps: WakeUps;
  readonly restart: () => void;
}

class Torture {
  readonly sim: Simulator;
  readonly cluster: SimCluster;
  readonly plans: readonly Plan[];
  readonly workers: WorkerProcess[] = [];
  readonly coordinators: CoordinatorProcess[] = [];
  readonly requests: Request[] = [];
  readonly subscriptions: {
    readonly host: CoordinatorProcess;
    readonly runId: string;
    end?: RunEnd;
    error?: unknown;
  }[] = [];
  /** With one slot, a worker has fewer permits than there are coordinators. */
  readonly #slots: number;
  /** Set in peer mode, where each worker is also a coordinator. */
  readonly group: SimConsensus | undefined;
  readonly #requestScoped: boolean;
  readonly #callPerRun: boolean;
  #nextProcessId = 0;
  #pendingSubmissions = 0;

  constructor(random: () => number, { peers = false, requestScoped = false, callPerRun = false }: TortureOptions) {
    this.#requestScoped = requestScoped;
    this.#callPerRun = callPerRun;
    this.sim = new Simulator(random);
    this.group = peers ? new SimConsensus(this.sim, addresses.length) : undefined;
    // Peers can declare a process dead before the takeover timeout, so P4 is not checked for them.
    this.cluster = new SimCluster(this.sim, peers ? 0 : takeoverMs);
    this.#slots = this.sim.pick([1, 3, 3]);
    this.plans = this.#makePlans();
  }

  #makePlans(): Plan[] {
    const state = () => ({
      run: Annotation<string>(),
      log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
      rounds: Annotation<number>(),
    });
    const trackedNode =
      (name: string, maxMs: number) =>
      async (at: { run: string }, ctx: NodeContext): Promise<{ log: string[] }> => {
        this.cluster.checker.onTaskStart(ctx.threadId, ctx.taskId, ctx.checkpointId, ctx.epoch);
        ctx.stream({ name });
        await this.#nodeSleep(ctx, this.sim.between(0, maxMs));
        return { log: [`${at.run}:${name}`] };
      };
    const chain = new StateGraph(state())
      .addNode("one", trackedNode("one", 600))
      .addNode("two", trackedNode("two", 1_500))
      .addNode("three", trackedNode("three", 300))
      .addEdge(START, "one")
      .addEdge("one", "two")
      .addEdge("two", "three");
    const fan = new StateGraph(state())
      .addNode("split", trackedNode("split", 100))
      .addNode("side", trackedNode("side", 2_000))
      .addNode<{ run: string; item: number }>("work", async (item, ctx) => {
        return await trackedNode(`work${item.item}`, 2_000)(item, ctx);
      })
      .addNode("join", trackedNode("join", 100))
      .addEdge(START, "split")
      .addEdge("split", "side")
      .addConditionalEdges("split", (s) => [1, 2, 3].map((item) => new Send("work", { run: s.run, item })), ["work"])
      .addEdge(["side", "work"], "join")
      .addEdge("join", END);
    const loop = new StateGraph(state())
      .addNode("turn", async (s, ctx) => {
        const { log } = await trackedNode(`turn${s.rounds}`, 400)(s, ctx);
        return { log, rounds: s.rounds + 1 };
      })
      .addEdge(START, "turn")
      .addConditionalEdges("turn", (s) => (s.rounds < 4 ? "turn" : END));
    const ask = new StateGraph(state())
      .addNode("before", trackedNode("before", 200))
      .addNode("other", trackedNode("other", 800))
      .addNode("ask", async (s, ctx) => {
        this.cluster.checker.onTaskStart(ctx.threadId, ctx.taskId, ctx.checkpointId, ctx.epoch);
        const answer = ctx.interrupt<string>("well?");
        await this.#nodeSleep(ctx, this.sim.between(0, 300));
        return { log: [`${s.run}:${answer}`] };
      })
      .addEdge(START, "before")
      .addEdge("before", "ask")
      .addEdge("before", "other");
    const wait = new StateGraph(state())
      .addNode("nap", async (s, ctx) => {
        await ctx.sleep(1_200);
        return { log: [`${s.run}:nap`] };
      })
      .addNode("listen", async (s, ctx) => {
        // A signal that arrives during this work is not among those that the claim returned.
        const log = [...(await ctx.task("work", () => trackedNode("work", 1_000)(s, ctx))).log];
        for (const _ of payloads) log.push(`${s.run}:${await ctx.waitForSignal("next")}`);
        return { log };
      })
      .addEdge(START, "nap")
      .addEdge("nap", "listen");
    return [
      wait.plan({ name: "wait" }),
      chain.plan({ name: "chain" }),
      fan.plan({ name: "fan" }),
      loop.plan({ name: "loop" }),
      ask.plan({ name: "ask" }),
    ];
  }

  /** Simulates work that does not finish while its process is paused. */
  async #nodeSleep(ctx: NodeContext, delayMs: number): Promise<void> {
    const owner = this.workers.find(({ proc }) => proc.name === ctx.config.process);
    await this.sim.sleep(delayMs);
    await owner?.proc.whenRunning();
  }

  /** Starts a worker and, in peer mode, its coordinator. */
  async add(address: string): Promise<void> {
    const restart = () => void this.add(address);
    const { proc, worker } = await this.#addWorker(address, restart);
    if (!this.group || !proc.alive) return;
    this.addCoordinator(proc, { ownership: this.group.ownership(address, proc), workerId: worker.id }, restart);
  }

  async #addWorker(address: string, restart: () => void): Promise<WorkerProcess> {
    const proc = new SimProcess(this.sim, `${address}#${this.#nextProcessId++}`);
    const worker = new Worker({
      graphs: this.plans,
      saver: this.cluster.saver(proc),
      ports: proc.ports,
      name: address,
      slots: this.#slots,
      heartbeatMs: 500,
      leaseMs,
      config: { process: proc.name },
    });
    const node = { proc, address, worker, restart };
    for (;;) {
      try {
        await worker.start();
        break;
      } catch {
        await this.sim.sleep(100);
      }
    }
    this.workers.push(node);
    this.cluster.endpoints.set(address, { endpoint: worker.endpoint, proc });
    return node;
  }

  addCoordinator(
    proc: SimProcess = new SimProcess(this.sim, `c#${this.#nextProcessId++}`),
    peer?: CoordinatorOptions["peer"],
    restart: () => void = () => this.addCoordinator(),
  ): void {
    const coordinator = new CoordinatorCore({
      saver: this.cluster.saver(proc),
      dialer: this.#callPerRun ? this.cluster.callDialer(proc) : this.cluster.dialer(proc),
      workers: addresses,
      ...(peer ? { peer } : {}),
      ports: proc.ports,
      heartbeatTimeoutMs: 1_500,
      takeoverMs,
      // With a limit of one, a leaked concurrency slot blocks its key forever and fails the test.
      queue: { perKey: { concurrency: 1 } },
    });
    const host = { proc, coordinator, wakeUps: new WakeUps(coordinator, undefined), restart };
    this.coordinators.push(host);
    void this.#connect(host);
  }

  async #connect({ proc, coordinator, wakeUps }: CoordinatorProcess): Promise<void> {
    while (proc.alive) {
      try {
        await coordinator.connect();
        return wakeUps.start();
      } catch {
        await this.sim.sleep(100);
      }
    }
  }

  /**
   * Simulates a request on an edge runtime. Its coordinator submits or joins one run and then closes or crashes,
   * possibly before the run finishes.
   */
  async runEdgeRequest(runId: string, call?: RunRequest): Promise<boolean> {
    const { sim } = this;
    const proc = new SimProcess(sim, `c#${this.#nextProcessId++}`);
    const coordinator = new CoordinatorCore({
      saver: this.cluster.saver(proc),
      dialer: this.cluster.dialer(proc),
      workers: [sim.pick(addresses)],
      ports: proc.ports,
      heartbeatTimeoutMs: 1_500,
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
        if (code !== "Unavailable" && code !== "NotFound")
          sim.reportProblem(`edge request for ${runId} failed: ${code} ${message}`);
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
    this.#pendingSubmissions++;
    const plan = this.plans.find(({ name }) => name === request.graph)!;
    const input = request.answers
      ? { kind: "one", value: "answer" }
      : { run: request.runId, log: [`${request.runId}:input`], rounds: 0 };
    const call: RunRequest = {
      runId: request.runId,
      threadId: request.threadId,
      graph: { name: plan.name, version: plan.version },
      kind: request.answers ? "resume" : "input",
      input: encodeValue(input),
      maxSteps: 25,
      ...queueOptionsFor(request.runId),
      events: this.sim.chance(0.5) ? ["values", "custom"] : [],
    };
    for (;;) {
      if (this.#requestScoped && !request.answers && this.sim.chance(0.8)) {
        if (await this.runEdgeRequest(call.runId!, call)) break;
        continue;
      }
      const host = this.sim.pick(this.coordinators.filter(({ proc }) => proc.alive));
      const started = host ? this.#start(host, call, request) : Promise.resolve(false);
      const accepted = await Promise.race([started, this.sim.sleep(5_000).then(() => false)]);
      if (accepted) break;
      await this.sim.sleep(this.sim.between(10, 500));
    }
    request.accepted = true;
    this.#pendingSubmissions--;
  }

  async #start(host: CoordinatorProcess, call: RunRequest, request: Request): Promise<boolean> {
    try {
      const handle = await host.coordinator.start(call);
      const seen: (typeof this.subscriptions)[number] = { host, runId: handle.runId };
      this.subscriptions.push(seen);
      handle.end.then(
        (end) => {
          seen.end = end;
        },
        (error) => {
          seen.error = error;
        },
      );
      void this.#checkEvents(handle, request, host);
      return true;
    } catch (thrown) {
      const { code, message } = AgentmaticError.from(thrown);
      if (code !== "Unavailable") this.sim.reportProblem(`starting ${call.runId} failed: ${code} ${message}`);
      return false;
    }
  }

  /** Subscribes to a run and reports missing or out-of-order events (P16). */
  async #checkEvents({ events, end }: RunHandle, request: Request, host: CoordinatorProcess): Promise<void> {
    const { threadId, answers: runId = request.runId } = request;
    const seen: number[] = [];
    let epoch = 0;
    let customEventEpoch = 0;
    try {
      for await (const event of events) {
        if (event.epoch < epoch) this.sim.reportProblem(`run ${runId}: event epoch ${event.epoch} followed ${epoch}`);
        epoch = event.epoch;
        if (event.kind === "values") {
          if (event.seq <= (seen.at(-1) ?? 0))
            this.sim.reportProblem(`run ${runId}: values event ${event.seq} followed ${seen.at(-1)}`);
          seen.push(event.seq);
        } else if (event.kind === "retract") {
          customEventEpoch = 0;
        } else if (event.kind === "custom") {
          if (
            customEventEpoch !== 0 &&
            customEventEpoch < event.epoch &&
            !this.#hasCommit(threadId, customEventEpoch)
          ) {
            this.sim.reportProblem(
              `run ${runId}: events of epoch ${customEventEpoch} were not retracted before epoch ${event.epoch}`,
            );
          }
          customEventEpoch = event.epoch;
        }
      }
    } catch {
      // A stream that fails has no silent gap. The run's result is checked separately.
      return;
    }
    if (!host.proc.alive || seen.length === 0) return;
    const rows = [...(this.cluster.store.threads.get(threadId)?.rows.values() ?? [])];
    const all = rows.filter(({ checkpoint }) => checkpoint.runId === runId).map(({ seq }) => seq);
    // A subscription ends at the run's next pause, so later commits are not among its events.
    const isPaused = (await end.catch(() => undefined))?.status === "interrupted";
    const lastSeq = isPaused ? seen.at(-1)! : Number.POSITIVE_INFINITY;
    const missing = all.filter((seq) => seq > seen[0]! && seq <= lastSeq && !seen.includes(seq));
    if (missing.length > 0) this.sim.reportProblem(`run ${runId}: missing values events ${missing}, received ${seen}`);
  }

  /** Returns true if the epoch made a commit, in which case its events need not be retracted. */
  #hasCommit(threadId: string, epoch: number): boolean {
    return [...(this.cluster.store.threads.get(threadId)?.rows.values() ?? [])].some((row) => row.epoch === epoch);
  }

  /** Repeats the signal until one process has acknowledged it. */
  async signal({ threadId }: Request, payload: string): Promise<void> {
    for (let isSent = false; !isSent; await this.sim.sleep(200)) {
      const host = this.sim.pick(this.coordinators.filter(({ proc }) => proc.alive));
      if (!host) continue;
      const { saver, ports } = host.coordinator;
      const signal = { threadId, name: "next", payload, options: { idempotencyKey: payload } };
      const sent = sendSignal(saver, signal, ports).then(
        () => true,
        () => false,
      );
      isSent = await Promise.race([sent, this.sim.sleep(3_000).then(() => false)]);
    }
  }

  async cancel(request: Request): Promise<void> {
    request.cancelled = true;
    for (let tries = 0; tries < 50; tries++) {
      const host = this.sim.pick(this.coordinators.filter(({ proc }) => proc.alive));
      const cancellation = host?.coordinator.cancel(request.runId) ?? Promise.reject(new Error("no live coordinator"));
      const done = await Promise.race([
        cancellation.then(
          () => true,
          () => false,
        ),
        this.sim.sleep(3_000).then(() => false),
      ]);
      if (done) return;
      await this.sim.sleep(200);
    }
  }

  async injectFaults(untilMs: number): Promise<void> {
    const { sim, cluster } = this;
    let deaths = 0;
    while (sim.nowMs < untilMs) {
      await sim.sleep(sim.between(50, 1_500));
      const roll = sim.random();
      const node = sim.pick(this.workers.filter(({ proc }) => proc.alive));
      const host = sim.pick(this.coordinators.filter(({ proc }) => proc.alive));
      if (!node || !host) continue;
      if (roll < 0.3) {
        const link = sim.pick([...cluster.links]);
        link?.cut(sim.between(0, 3_000), sim.chance(0.5) ? 0 : sim.between(0, 3_000));
      } else if (roll < 0.5) {
        const proc = sim.chance(0.7) ? node.proc : host.proc;
        proc.pause();
        sim.after(sim.between(100, 7_000), () => proc.resume());
      } else if (roll < 0.6) {
        cluster.outage(sim.chance(0.6) ? node.proc : host.proc, sim.between(100, 5_000));
      } else if (roll < 0.75 && deaths < 4) {
        deaths++;
        this.#kill(node.proc);
        sim.after(sim.between(0, 4_000), node.restart);
      } else if (roll < 0.85 && this.coordinators.filter(({ proc }) => proc.alive).length > 1) {
        this.#kill(host.proc);
        sim.after(sim.between(0, 4_000), host.restart);
      } else if (roll < 0.93) {
        sim.note(`${node.proc.name} drains`);
        void this.#drain(node);
      } else await this.#deleteBusyThread();
    }
  }

  async #drain({ proc, worker, restart }: WorkerProcess): Promise<void> {
    await worker.drain(this.sim.between(0, 1_000));
    const host = this.coordinators.find((candidate) => candidate.proc === proc);
    if (host) {
      await host.wakeUps.close();
      await host.coordinator.close();
      // A process that was killed while draining has already been replaced.
      if (!proc.alive) return;
    }
    this.#kill(proc);
    restart();
  }

  /** Checks that deleting a busy thread is rejected (P3). */
  async #deleteBusyThread(): Promise<void> {
    const { store } = this.cluster;
    const used = [...store.threads].find(([, { activeRun }]) => activeRun !== null);
    if (!used) return;
    const [threadId] = used;
    await new MemorySaver({ store }).deleteThread(threadId).then(
      () => this.sim.reportProblem(`thread ${threadId} was deleted during a run`),
      () => {},
    );
  }

  #kill(proc: SimProcess): void {
    if (!proc.alive) return;
    proc.kill();
    for (const link of this.cluster.links) {
      if (link.coordinator === proc || link.worker === proc) link.cut(this.sim.between(0, 50), this.sim.between(0, 50));
    }
  }

  stopFaults(): void {
    this.cluster.faultRate = 0;
    if (this.group) this.group.faultRate = 0;
    this.cluster.endOutages();
    for (const { proc } of [...this.workers, ...this.coordinators]) proc.resume();
  }

  status(runId: string): RunStatus | "absent" {
    return this.cluster.store.runs.get(runId)?.state.status ?? "absent";
  }

  /** The requests whose run has neither ended nor paused at a question that nobody has answered. */
  get unfinished(): Request[] {
    return this.requests.filter(({ runId, graph, answers }) => {
      const status = this.status(answers ?? runId);
      return status === "absent" || !(graph === "ask" && !answers ? isTerminal : isEnding)(status);
    });
  }

  get done(): boolean {
    if (this.sim.problems.length > 0) return true;
    if (this.#pendingSubmissions > 0) return false;
    if (this.unfinished.length > 0) return false;
    return this.subscriptions.every(({ host, end, error }) => !host.proc.alive || end || error);
  }

  async check(): Promise<void> {
    const { sim } = this;
    const saver = new MemorySaver({ store: this.cluster.store });
    for (const { runId, end, error, host } of this.subscriptions) {
      if (error && host.proc.alive)
        sim.reportProblem(`waiting for ${runId} failed: ${AgentmaticError.from(error).message}`);
      // A run that has paused may have woken since, in a later attempt, or have been cancelled.
      const { woken, cancelRequested } = this.cluster.store.runs.get(runId)!.state;
      const hasContinued = end?.status === "interrupted" && (cancelRequested || (woken?.attempt ?? 0) > end.attempt);
      if (end && end.status !== this.status(runId) && !hasContinued)
        sim.reportProblem(`${runId} is ${this.status(runId)} but was reported as ${end.status}`);
    }
    for (const request of this.requests) {
      const { threadId, expectedLog, answers: runId = request.runId } = request;
      const status = this.status(runId);
      const allowed = ["succeeded", ...(request.cancelled ? ["cancelled"] : [])];
      if (request.graph === "ask" && !request.answers) allowed.push("interrupted");
      const { state } = this.cluster.store.runs.get(runId)!;
      const losses = state.history.filter(({ worker, reason }) => worker && (reason === "lost" || reason === "silent"));
      if (new Set(losses.map(({ worker }) => worker)).size >= deadLetterLosses) allowed.push("dead");
      if (!allowed.includes(status)) {
        sim.reportProblem(`${runId} is ${status}: ${JSON.stringify(state.outcome)} ${JSON.stringify(state.history)}`);
      }
      const stored = await saver.get(threadId, "");
      const log = stored ? (decodeValue(stored.checkpoint.values.log!) as string[]) : [];
      const written = log.filter((entry) => expectedLog.includes(entry));
      if (new Set(written).size !== written.length) sim.reportProblem(`${runId} wrote twice: ${written.join(" ")}`);
      if (status === "succeeded" && (await saver.waits.readMail(threadId)).messages.length > 0)
        sim.reportProblem(`${runId} succeeded without consuming its messages`);
      if (status === "succeeded" && written.length !== expectedLog.length) {
        sim.reportProblem(
          `${runId} succeeded without ${expectedLog.filter((entry) => !written.includes(entry)).join(" ")}`,
        );
      }
    }
    for (const [runId, { state }] of this.cluster.store.runs) {
      if (state.attempt > maxAttempts) sim.reportProblem(`${runId} took ${state.attempt} attempts`);
    }
    for (const { thread, id } of [...this.cluster.store.threads].map(([id, thread]) => ({ thread, id }))) {
      if (thread.activeRun !== null) sim.reportProblem(`thread ${id} still has the active run ${thread.activeRun}`);
    }
  }
}

function createRequest(runId: string, graph: string, threadId: string): Request {
  const names: Record<string, string[]> = {
    chain: ["input", "one", "two", "three"],
    fan: ["input", "split", "side", "work1", "work2", "work3", "join"],
    loop: ["input", "turn0", "turn1", "turn2", "turn3"],
    ask: ["input", "before"],
    wait: ["input", "nap", "work", ...payloads],
  };
  const expectedLog = names[graph]!.map((name) => `${runId}:${name}`);
  return { runId, threadId, graph, expectedLog, cancelled: false, accepted: false };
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
  readonly requestScoped?: boolean;
  /** Reaches workers with one call per run, like the fetch transport. */
  readonly callPerRun?: boolean;
}

/** Runs one simulation. The same seed always produces the same history. */
export async function torture(seed: number, options: TortureOptions = {}): Promise<TortureResult> {
  const { peers = false, requestScoped = false } = options;
  const scenario = new Torture(generator(seed), options);
  const { sim } = scenario;
  checkAtRandomMoments(scenario.cluster, () => scenario.plans, seed);
  const workload = (async () => {
    await Promise.all(addresses.map((address) => scenario.add(address)));
    if (!peers) for (let n = 0; n < 2; n++) scenario.addCoordinator();
    await sim.sleep(50);
    scenario.cluster.faultRate = sim.pick([0, 0.02, 0.1, 0.25]);
    if (scenario.group) scenario.group.faultRate = sim.pick([0, 0.05, 0.2]);
    const clients: Promise<void>[] = [];
    for (let i = 0; i < 12; i++) {
      clients.push(
        (async () => {
          await sim.sleep(sim.between(0, faultPhaseMs * 0.8));
          const graph = sim.pick(["chain", "fan", "loop", "ask", "wait"]);
          // Most runs share a thread. Runs that interrupt get their own, so that new input cannot discard the
          // interrupt.
          const threadId = graph === "ask" || graph === "wait" ? `own${i}` : sim.pick(["t0", "t1", "t2", `own${i}`]);
          const request = createRequest(`r${i}`, graph, threadId);
          await scenario.submit(request);
          for (let left = requestScoped ? sim.between(0, 4) : 0; left > 1; left--) {
            if (sim.chance(0.5)) await sim.sleep(sim.between(0, 1_000));
            void scenario.runEdgeRequest(request.runId);
          }
          if (sim.chance(0.15)) {
            await sim.sleep(sim.between(0, 2_000));
            await scenario.cancel(request);
          }
          for (const payload of graph === "wait" ? payloads : []) {
            await sim.sleep(sim.between(0, 3_000));
            await scenario.signal(request, payload);
          }
          if (graph !== "ask") return;
          while (!isTerminal(scenario.status(request.runId) as RunStatus)) await sim.sleep(200);
          if (scenario.status(request.runId) !== "interrupted") return;
          // A cancelled question takes no answer.
          if (request.cancelled) return;
          const expectedLog = [`${request.runId}:other`, `${request.runId}:answer`];
          await scenario.submit({
            ...request,
            runId: `${request.runId}b`,
            answers: request.runId,
            expectedLog,
            cancelled: false,
          });
        })(),
      );
    }
    await scenario.injectFaults(faultPhaseMs);
    scenario.stopFaults();
    // Waits for the last crashed processes to be replaced.
    await sim.sleep(4_500);
    await Promise.all(clients);
  })();
  let workloadDone = false;
  workload.then(
    () => {
      workloadDone = true;
    },
    (thrown: unknown) => {
      sim.reportProblem(`the scenario threw: ${thrown instanceof Error ? thrown.stack : String(thrown)}`);
    },
  );
  const settled = await sim.run(
    () => sim.problems.length > 0 || (workloadDone && scenario.done),
    faultPhaseMs + recoveryPhaseMs,
  );
  if (!settled) {
    for (const request of scenario.unfinished) {
      const { threadId, answers: runId = request.runId } = request;
      const run = scenario.cluster.store.runs.get(runId);
      const active = scenario.cluster.store.threads.get(threadId)?.activeRun;
      sim.reportProblem(
        `${runId} never finished (active run of ${threadId}: ${active}): ${JSON.stringify({ ...run?.state })}`,
      );
    }
    for (const { runId, host, end, error } of scenario.subscriptions) {
      if (host.proc.alive && !end && !error && isTerminal(scenario.status(runId) as RunStatus)) {
        sim.reportProblem(
          `${runId} is ${scenario.status(runId)}, but its subscriber on ${host.proc.name} was not notified`,
        );
      }
    }
    if (sim.problems.length === 0) sim.reportProblem("the clients did not finish");
  }
  if (sim.problems.length === 0) await scenario.check();
  if (sim.problems.length === 0) {
    for (const { proc, coordinator, wakeUps } of scenario.coordinators)
      if (proc.alive) void Promise.all([wakeUps.close(), coordinator.close()]);
    await sim.run(() => false, 30_000);
    const left = sim.pending().filter((owner) => owner.startsWith("c#"));
    if (left.length > 0) sim.reportProblem(`closed coordinators leaked timers: ${[...new Set(left)].join(" ")}`);
  }
  return { problems: sim.problems, trace: sim.trace, starts: scenario.cluster.checker.starts };
}
