/**
 * A deterministic cluster in virtual time. Processes pause or crash, and links break on one side first. The store fails
 * before or after applying a call, responds slowly, or applies a call after the caller has given up.
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { AgentmaticError } from "../../../src/errors.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { type Ports, silentLogger } from "../../../src/ports.ts";
import { isEnding, noteOf, type RunState, type RunStatus } from "../../../src/run/run-record.ts";
import type { Dialer, Dispatch, NewRun, ToWorker, WorkerEndpoint } from "../../../src/run/worker-protocol-types.ts";
import { CallPerRunLink } from "../../../src/server/rpc/worker/call-per-run-link.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { interceptSaver } from "../../support/faults/intercept-saver.ts";
import { EventHeap, type TimedEvent } from "../../support/simulation/event-heap.ts";

interface Timer extends TimedEvent {
  readonly owner: string;
  readonly run: () => void;
  cancelled: boolean;
}

/** More store calls than this without time advancing indicate a busy loop. */
const maxCallsPerInstant = 20_000;

export class Simulator {
  nowMs = 0;
  /** The number of store calls in progress. Virtual time does not advance until they finish. */
  activeStoreCalls = 0;
  readonly random: () => number;
  readonly problems: string[] = [];
  readonly trace: string[] = [];
  readonly #timers: EventHeap<Timer> = new EventHeap();
  #order = 0;
  #calls = 0;
  #callsAtMs = -1;
  #ids = 0;

  constructor(random: () => number) {
    this.random = random;
  }

  between(low: number, high: number): number {
    return low + this.random() * (high - low);
  }

  chance(probability: number): boolean {
    return this.random() < probability;
  }

  pick<T>(list: readonly T[]): T {
    return list[Math.floor(this.random() * list.length)] as T;
  }

  id(): string {
    return `id${String(this.#ids++).padStart(20, "0")}`;
  }

  reportProblem(text: string): void {
    if (this.problems.length < 20) this.problems.push(`${Math.round(this.nowMs)} ms: ${text}`);
  }

  note(text: string): void {
    this.trace.push(`${Math.round(this.nowMs)} ${text}`);
  }

  /** Counts a store call. Returns false once a busy loop has been detected. */
  countCall(what: string): boolean {
    if (this.#callsAtMs !== this.nowMs) {
      this.#callsAtMs = this.nowMs;
      this.#calls = 0;
    }
    if (++this.#calls < maxCallsPerInstant) return true;
    if (this.#calls === maxCallsPerInstant)
      this.reportProblem(`over ${maxCallsPerInstant} store calls without time advancing: ${what}`);
    return false;
  }

  after(delayMs: number, run: () => void, owner = ""): () => void {
    const timer: Timer = {
      atMs: this.nowMs + Math.max(0, delayMs),
      order: this.#order++,
      owner,
      run,
      cancelled: false,
    };
    this.#timers.push(timer);
    return () => {
      timer.cancelled = true;
    };
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.after(delayMs, resolve));
  }

  /** Returns the owners of pending timers. */
  pending(): readonly string[] {
    return this.#timers.all.filter(({ cancelled }) => !cancelled).map(({ owner }) => owner);
  }

  /** Advances time until `done`. Returns false if `limitMs` elapses or no timers remain first. */
  async run(done: () => boolean, limitMs: number): Promise<boolean> {
    const endMs = this.nowMs + limitMs;
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      // Real disk I/O must take no virtual time.
      if (this.activeStoreCalls > 0) continue;
      if (done()) return true;
      const next = this.#timers.pop();
      if (!next || next.atMs > endMs) {
        if (next) this.#timers.push(next);
        this.nowMs = endMs;
        return false;
      }
      this.nowMs = next.atMs;
      if (!next.cancelled) next.run();
    }
  }
}

/** A simulated process. Its callbacks are deferred while it is paused, and dropped once it is dead. */
export class SimProcess {
  readonly name: string;
  readonly ports: Ports;
  readonly #sim: Simulator;
  readonly #waiting: (() => void)[] = [];
  alive = true;
  paused = false;
  /** When a graph node started blocking the event loop. */
  blockedSinceMs: number | undefined;

  constructor(sim: Simulator, name: string) {
    this.#sim = sim;
    this.name = name;
    this.ports = {
      clock: { monotonicMs: () => sim.nowMs, wallMs: () => sim.nowMs },
      timers: {
        after: (delayMs, run) => {
          let cancelled = false;
          const cancel = sim.after(delayMs, () => this.deliver(() => !cancelled && run()), name);
          return () => {
            cancelled = true;
            cancel();
          };
        },
      },
      random: { next: sim.random },
      ids: { next: () => sim.id() },
      logger: silentLogger,
    };
  }

  deliver(run: () => void): void {
    if (!this.alive) return;
    if (this.paused) this.#waiting.push(run);
    else run();
  }

  /** Resolves once the process is not paused. Never resolves if it is dead. */
  whenRunning(): Promise<void> {
    return new Promise((resolve) => this.deliver(resolve));
  }

  pause(): void {
    this.paused = true;
    this.#sim.note(`${this.name} pauses`);
  }

  /** Simulates a CPU-bound node: the event loop is blocked, but the out-of-band liveness signal continues. */
  blockEventLoop(): void {
    this.pause();
    this.blockedSinceMs = this.#sim.nowMs;
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.blockedSinceMs = undefined;
    this.#sim.note(`${this.name} resumes`);
    for (const run of this.#waiting.splice(0)) run();
  }

  kill(): void {
    this.alive = false;
    this.#waiting.length = 0;
    this.#sim.note(`${this.name} dies`);
  }
}

/** The lease duration of simulated workers. Tasks may start without a fence check in its first two thirds. */
export const leaseMs = 2_250;
const uncheckedStartMs = (leaseMs * 2) / 3;

interface ThreadClaim {
  readonly epoch: number;
  readonly atMs: number;
  readonly runId: string;
  readonly attempt: number;
}

/** Checks protocol invariants by observing store calls, independently of the engine and the saver. */
export class InvariantChecker {
  readonly #sim: Simulator;
  readonly #store: MemoryStore;
  readonly #commits: Map<string, string> = new Map();
  /** The logical time at which each task's writes or superstep's commit were stored, for comparison with claims. */
  readonly #stored: Map<string, number> = new Map();
  readonly #claims: Map<string, number> = new Map();
  /** Each thread's latest epoch and when it was claimed. */
  readonly #newest: Map<string, ThreadClaim> = new Map();
  /** How each run has ended, and how often it had been reopened by then. */
  readonly #ended: Map<string, { readonly status: RunStatus; readonly reopenings: number }> = new Map();
  /** Each run's last observed state. */
  readonly #states: Map<string, Pick<RunState, "attempt" | "revision" | "status">> = new Map();
  /** The lease renewal times of each run. `#reads` holds the times at which each process read each run. */
  readonly #renewals: Map<string, number[]> = new Map();
  readonly #reads: Map<string, number[]> = new Map();
  readonly #takeoverMs: number;
  #order = 0;
  starts = 0;

  constructor(sim: Simulator, store: MemoryStore, takeoverMs: number) {
    this.#sim = sim;
    this.#store = store;
    this.#takeoverMs = takeoverMs;
  }

  /** Called as soon as the store has applied a call that was sent at `sentMs`. */
  onStoreCall(proc: string, key: string, args: readonly unknown[], result: unknown, sentMs: number): void {
    this.#order++;
    this.#checkTakeover(proc, key, args, result, sentMs);
    if (key === "claim") {
      const { fence, record } = result as Awaited<ReturnType<Saver["claim"]>>;
      const { runId, attempt } = args[0] as Parameters<Saver["claim"]>[0];
      if (attempt !== record.state.attempt) {
        this.#sim.reportProblem(
          `attempt ${attempt} of ${runId} claimed the thread during attempt ${record.state.attempt}`,
        );
      }
      const claim = `${fence.threadId} ${fence.epoch}`;
      if (!this.#claims.has(claim)) {
        this.#claims.set(claim, this.#order);
        this.#newest.set(fence.threadId, { epoch: fence.epoch, atMs: this.#sim.nowMs, runId, attempt });
      }
    } else if (key === "putWrites") {
      (args[0] as Parameters<Saver["putWrites"]>[0]).forEach(({ fence, writes }, index) => {
        if (!(result as Awaited<ReturnType<Saver["putWrites"]>>)[index]?.ok) return;
        for (const write of writes) {
          if (write.kind === "done") this.#markStored(`${fence.threadId} ${write.taskId}`);
        }
      });
    } else if (key === "commit") {
      (args[0] as Parameters<Saver["commit"]>[0]).forEach((commit, index) => {
        if ((result as Awaited<ReturnType<Saver["commit"]>>)[index]?.ok) this.#checkCommit(commit);
      });
    }
    for (const [runId, { state }] of this.#store.runs) {
      const last = this.#states.get(runId);
      if (last && (state.attempt < last.attempt || state.revision < last.revision)) {
        this.#sim.reportProblem(`run ${runId} regressed from ${JSON.stringify(last)} to attempt ${state.attempt}`);
      }
      this.#states.set(runId, { attempt: state.attempt, revision: state.revision, status: state.status });
      const before = this.#ended.get(runId);
      const reopenings = noteOf(state).reopened?.count ?? 0;
      const isRetried = before && before.status !== "succeeded" && reopenings > before.reopenings;
      if (before && state.status !== before.status && !isRetried) {
        this.#sim.reportProblem(`run ${runId} was ${before.status} and became ${state.status}`);
      }
      if (last?.status === "interrupted" && !state.pause && !isEnding(state.status) && state.attempt === last.attempt)
        this.#sim.reportProblem(`run ${runId} left its pause without a new attempt`);
      if (isEnding(state.status)) this.#ended.set(runId, { status: state.status, reopenings });
    }
  }

  /** P4: at a coordinator's last read before a takeover, the lease must have gone unrenewed for the full timeout. */
  #checkTakeover(proc: string, key: string, args: readonly unknown[], result: unknown, sentMs: number): void {
    const { nowMs } = this.#sim;
    if (key === "renew") {
      (args[0] as Parameters<Saver["renew"]>[0]).forEach(({ runId }, index) => {
        if (!(result as Awaited<ReturnType<Saver["renew"]>>)[index]?.ok) return;
        this.#renewals.set(runId, [...(this.#renewals.get(runId) ?? []), nowMs]);
      });
    } else if (key === "getRun") {
      const readKey = `${proc} ${args[0]}`;
      this.#reads.set(readKey, [...(this.#reads.get(readKey) ?? []), nowMs]);
    } else if (key === "updateRun") {
      const { spec, state } = result as Awaited<ReturnType<Saver["updateRun"]>>;
      const { runId } = spec;
      const last = state.history.at(-1);
      const before = this.#states.get(runId);
      // A queued run has no lease to renew.
      const isTakeover = before?.status === "running" && state.attempt > before.attempt;
      if (!isTakeover || last?.reason !== "recovered") return;
      // A delayed write cannot have been based on reads made after it was sent.
      const readMs = this.#reads.get(`${proc} ${runId}`)?.findLast((atMs) => atMs <= sentMs) ?? nowMs;
      const renewedMs = this.#renewals.get(runId)?.findLast((atMs) => atMs <= readMs);
      if (renewedMs === undefined || readMs - renewedMs >= this.#takeoverMs) return;
      this.#sim.reportProblem(`run ${runId} was taken over ${Math.round(readMs - renewedMs)} ms after a lease renewal`);
    }
  }

  #checkCommit({ fence, checkpoint, commitId, writes = [] }: Parameters<Saver["commit"]>[0][number]): void {
    for (const write of writes) if (write.kind === "done") this.#markStored(`${fence.threadId} ${write.taskId}`);
    if (!checkpoint) return;
    const key = `${fence.threadId} ${checkpoint.ns}${checkpoint.checkpointId}`;
    const other = this.#commits.get(key);
    if (other !== undefined && other !== commitId) this.#sim.reportProblem(`superstep ${key} was committed twice`);
    this.#commits.set(key, commitId);
    if (checkpoint.parentId !== null) this.#markStored(`${fence.threadId} ${checkpoint.parentId}|`);
  }

  #markStored(key: string): void {
    if (!this.#stored.has(key)) this.#stored.set(key, this.#order);
  }

  /** Whether the claim with this epoch is the thread's latest, and its run has been neither handed off nor ended. */
  holdsClaim(threadId: string, epoch: number): boolean {
    const newest = this.#newest.get(threadId);
    if (newest?.epoch !== epoch) return false;
    const state = this.#store.runs.get(newest.runId)?.state;
    return state?.status === "running" && state.attempt === newest.attempt;
  }

  /** Checks that a starting task's result was not already stored when its worker claimed the thread. */
  onTaskStart(threadId: string, taskId: string, checkpointId: string, epoch: number): void {
    this.starts++;
    const claimed = this.#claims.get(`${threadId} ${epoch}`);
    if (claimed === undefined) {
      this.#sim.reportProblem(`task ${taskId} started under unclaimed epoch ${epoch}`);
      return;
    }
    const newest = this.#newest.get(threadId)!;
    const lateMs = this.#sim.nowMs - newest.atMs;
    // P5: after two thirds of a lease without a confirmed renewal, a task needs a fence check to start.
    if (newest.epoch > epoch && lateMs > uncheckedStartMs) {
      this.#sim.reportProblem(`task ${taskId} started ${Math.round(lateMs)} ms after a newer claim`);
    }
    for (const key of [`${threadId} ${taskId}`, `${threadId} ${checkpointId}|`]) {
      const stored = this.#stored.get(key);
      if (stored !== undefined && stored < claimed) this.#sim.reportProblem(`finished task ${taskId} ran again`);
    }
  }
}

type Fault = "none" | "before" | "after" | "late-effect" | "slow";

/** The simulated store and network. A store call is applied atomically, with latency before and after. */
export class SimCluster {
  readonly sim: Simulator;
  readonly store: MemoryStore;
  readonly checker: InvariantChecker;
  readonly endpoints: Map<string, { readonly endpoint: WorkerEndpoint; readonly proc: SimProcess }> = new Map();
  readonly links: Set<SimLink> = new Set();
  /** The fraction of store calls that get a fault. */
  faultRate = 0;
  /** The maximum latency of a frame. */
  linkMs = 3;
  /** Addresses that refuse connections. */
  readonly unreachable: Set<string> = new Set();
  /** Called before each call to the store. */
  onCall: (proc: SimProcess, key: string) => void = () => {};
  readonly #outages: Map<string, number> = new Map();
  readonly #failing: Set<string> = new Set();
  /** Replace this to use a different store. The invariant checker reads run records only from `store`. */
  open: () => Saver = () => new MemorySaver({ store: this.store });

  constructor(sim: Simulator, takeoverMs = 0) {
    this.sim = sim;
    this.store = new MemoryStore({ next: () => sim.id() });
    this.checker = new InvariantChecker(sim, this.store, takeoverMs);
  }

  /** Disconnects a process from the store for `forMs`. */
  outage(proc: SimProcess, forMs: number): void {
    this.#outages.set(proc.name, this.sim.nowMs + forMs);
    this.sim.note(`${proc.name} is disconnected from the store for ${Math.round(forMs)} ms`);
  }

  endOutages(): void {
    this.#outages.clear();
  }

  /** Fails the process's next call to this saver method before it reaches the store. */
  failOnce(proc: SimProcess, key: string): void {
    this.#failing.add(`${proc.name} ${key}`);
  }

  #pickFault(proc: SimProcess, key: string): Fault {
    if (this.#failing.delete(`${proc.name} ${key}`)) return "before";
    if ((this.#outages.get(proc.name) ?? 0) > this.sim.nowMs) return "before";
    if (!this.sim.chance(this.faultRate)) return "none";
    return this.sim.pick(["before", "after", "late-effect", "slow"] as const);
  }

  saver(proc: SimProcess): Saver {
    return interceptSaver(this.open(), (key, args, call) => this.#call(proc, key, args, call));
  }

  async #call(proc: SimProcess, key: string, args: unknown[], call: () => unknown): Promise<unknown> {
    const { sim } = this;
    if (!proc.alive || !sim.countCall(`${proc.name} ${key}`)) return await new Promise<never>(() => {});
    this.onCall(proc, key);
    const fault = this.#pickFault(proc, key);
    const sentMs = sim.nowMs;
    const apply = async (): Promise<unknown> => {
      sim.activeStoreCalls++;
      let result: unknown;
      try {
        result = await call();
      } finally {
        sim.activeStoreCalls--;
      }
      this.checker.onStoreCall(proc.name, key, args, result, sentMs);
      return result;
    };
    if (fault === "late-effect") sim.after(sim.between(100, 3_000), () => void apply().catch(() => undefined));
    else await sim.sleep(sim.between(0, 4));
    let failed = fault === "before" || fault === "late-effect";
    let response: { ok: true; result: unknown } | { ok: false; thrown: unknown } | undefined;
    if (!failed) {
      response = await apply().then(
        (result) => ({ ok: true as const, result }),
        (thrown: unknown) => ({ ok: false as const, thrown }),
      );
      failed = fault === "after";
    }
    await sim.sleep(fault === "slow" ? sim.between(500, 4_000) : sim.between(0, fault === "none" ? 4 : 300));
    await proc.whenRunning();
    if (failed || !response) throw new AgentmaticError("Unavailable", "the store cannot be reached");
    if (!response.ok) throw response.thrown;
    return response.result;
  }

  dialer(proc: SimProcess): Dialer {
    return {
      dial: (address) => ({
        describe: () => this.#endpoint(address).endpoint.describe(),
        link: (outbound: AsyncIterable<ToWorker>, signal: AbortSignal) => this.#link(proc, address, outbound, signal),
        execute: (run, signal) => this.#endpoint(address).endpoint.execute(run, signal),
        pulse: (_worker, signal) => this.#watchLiveness(proc, address, signal),
        close: async () => {},
      }),
    };
  }

  /** Returns a dialer that opens one connection per run, like the fetch transport. */
  callDialer(proc: SimProcess): Dialer {
    return {
      dial: (address) => {
        const calls = {
          describe: async () => {
            const found = this.#endpoint(address, noResponseError());
            await found.proc.whenRunning();
            await proc.whenRunning();
            return await found.endpoint.describe();
          },
          execute: (run: NewRun | Dispatch, signal: AbortSignal) => this.#execute(proc, address, run, signal),
        };
        const link = new CallPerRunLink(calls, proc.ports);
        return { ...calls, link: (outbound, signal) => link.link(outbound, signal), close: async () => {} };
      },
    };
  }

  async *#execute(proc: SimProcess, address: string, run: NewRun | Dispatch, signal: AbortSignal) {
    await this.sim.sleep(this.sim.between(0, 3));
    const { endpoint, proc: worker } = this.#endpoint(address, noResponseError());
    const link = new SimLink(this.sim, proc, worker, this.linkMs);
    this.links.add(link);
    const hangUp = () => link.cut();
    signal.addEventListener("abort", hangUp, { once: true });
    try {
      await worker.whenRunning();
      yield* link.pipe(endpoint.execute(run, link.atWorker.signal), proc, link.atCoordinator);
    } catch (thrown) {
      throw link.atCoordinator.signal.aborted ? noResponseError() : thrown;
    } finally {
      signal.removeEventListener("abort", hangUp);
      link.cut();
      this.links.delete(link);
    }
  }

  #endpoint(
    address: string,
    error?: AgentmaticError,
  ): { readonly endpoint: WorkerEndpoint; readonly proc: SimProcess } {
    const found = this.endpoints.get(address);
    if (!found?.proc.alive || this.unreachable.has(address))
      throw error ?? new AgentmaticError("Unavailable", `connection refused: ${address}`);
    return found;
  }

  async *#watchLiveness(proc: SimProcess, address: string, signal: AbortSignal): AsyncGenerator<number> {
    while (!signal.aborted) {
      await this.sim.sleep(250);
      await proc.whenRunning();
      const worker = this.endpoints.get(address)?.proc;
      if (!worker?.alive) return;
      if (worker.blockedSinceMs !== undefined) yield this.sim.nowMs - worker.blockedSinceMs;
    }
  }

  async *#link(proc: SimProcess, address: string, outbound: AsyncIterable<ToWorker>, signal: AbortSignal) {
    await this.sim.sleep(this.sim.between(0, 3));
    await proc.whenRunning();
    const { endpoint, proc: worker } = this.#endpoint(address);
    const link = new SimLink(this.sim, proc, worker, this.linkMs);
    this.links.add(link);
    const hangUp = () => link.cut();
    signal.addEventListener("abort", hangUp, { once: true });
    try {
      const inbound = endpoint.link(link.pipe(outbound, worker, link.atWorker), link.atWorker.signal);
      yield* link.pipe(inbound, proc, link.atCoordinator);
    } finally {
      signal.removeEventListener("abort", hangUp);
      link.cut();
      this.links.delete(link);
    }
  }
}

/** Creates the error that an HTTP client reports when it gets no response. */
function noResponseError(): AgentmaticError {
  return new AgentmaticError("Unavailable", "no response", {
    cause: new ConnectError("no response", Code.Unavailable),
  });
}

/** A connection whose two ends may notice a failure at different times. */
export class SimLink {
  readonly coordinator: SimProcess;
  readonly worker: SimProcess;
  readonly atCoordinator: AbortController = new AbortController();
  readonly atWorker: AbortController = new AbortController();
  readonly #sim: Simulator;
  readonly #latencyMs: number;
  #dead = false;

  constructor(sim: Simulator, coordinator: SimProcess, worker: SimProcess, latencyMs: number) {
    this.#sim = sim;
    this.#latencyMs = latencyMs;
    this.coordinator = coordinator;
    this.worker = worker;
  }

  cut(workerLaterMs = 0, coordinatorLaterMs = 0): void {
    if (this.#dead) return;
    this.#dead = true;
    const reset = () => new AgentmaticError("Unavailable", "connection reset");
    this.#sim.after(workerLaterMs, () => this.worker.deliver(() => this.atWorker.abort(reset())));
    this.#sim.after(coordinatorLaterMs, () => this.coordinator.deliver(() => this.atCoordinator.abort(reset())));
  }

  /** Delivers frames in order in one direction. Frames in flight are lost when the link breaks. */
  async *pipe<T>(source: AsyncIterable<T>, to: SimProcess, end: AbortController): AsyncGenerator<T> {
    const frames = source[Symbol.asyncIterator]();
    const { promise: broken, reject } = Promise.withResolvers<never>();
    broken.catch(() => undefined);
    end.signal.addEventListener("abort", () => reject(end.signal.reason), { once: true });
    if (end.signal.aborted) throw end.signal.reason;
    try {
      for (;;) {
        const next = await Promise.race([frames.next(), broken]);
        if (this.#dead) await broken;
        if (next.done) return;
        await this.#sim.sleep(this.#sim.between(0, this.#latencyMs));
        if (this.#dead) await broken;
        await Promise.race([to.whenRunning(), broken]);
        yield next.value;
      }
    } finally {
      void frames.return?.(undefined);
    }
  }
}
