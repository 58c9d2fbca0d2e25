/**
 * Simulates placement in virtual time with the real filters, strategies and permit allocation. Messages are delayed, so
 * a coordinator's view of each worker is stale.
 */

import type { Placeable, WorkerView } from "../../../../src/cluster/placement/placement-input-types.ts";
import type { Strategy } from "../../../../src/cluster/placement/strategies.ts";
import { findCandidates } from "../../../../src/cluster/placement/worker-filters.ts";
import { type divideSlots, turnOf } from "../../../../src/cluster/worker/api/allocate-slots-to-coordinators.ts";
import type { EventQueue } from "./event-queue.ts";

const graph = { name: "g", version: "1" };
const store = { id: "s", kind: "postgres", zone: "", region: "", shared: true };
const heartbeatMs = 1_000;

export interface FleetOptions {
  readonly events: EventQueue;
  readonly random: () => number;
  readonly coordinators: number;
  readonly strategy: () => Strategy;
  /** The real allocation function, except in tests of the simulation itself. */
  readonly divide: typeof divideSlots;
  /** The one-way message latency. */
  readonly delayMs: number;
  /** The time between a run's checkpoints. By default, a run is a single step. */
  readonly stepMs?: number;
}

export class Run implements Placeable {
  readonly graph = graph;
  readonly runId: string;
  readonly threadId: string;
  /** The remaining work. */
  workMs: number;
  readonly arrivedMs: number;
  attempt = 0;
  startedMs: number | undefined;
  endCount = 0;

  constructor(runId: string, threadId: string, workMs: number, arrivedMs: number) {
    this.runId = runId;
    this.threadId = threadId;
    this.workMs = workMs;
    this.arrivedMs = arrivedMs;
  }
}

/** A coordinator's side of a link, with its view of the worker. */
class Link implements WorkerView {
  readonly worker: Worker;
  readonly draining = false;
  readonly loopDelayMs = 0;
  readonly runs: Set<Run> = new Set();
  healthy = true;
  free = 0;
  sent = 0;
  seen = 0;

  constructor(worker: Worker) {
    this.worker = worker;
  }

  get info(): WorkerView["info"] {
    return this.worker.info;
  }

  get address(): string {
    return this.worker.info.workerId;
  }

  get active(): number {
    return this.runs.size;
  }

  /** Mirrors `src/cluster/coordinator/dispatch/placer.ts`. */
  get permits(): number {
    return this.healthy ? Math.max(0, this.free - (this.sent - this.seen)) : 0;
  }
}

/** A worker's side of a link. */
interface Session {
  readonly sendPermits: (free: number, seen: number) => void;
  seen: number;
  free: number;
  reportedSeen: number;
}

export class Worker {
  readonly info: WorkerView["info"];
  readonly running: Set<Run> = new Set();
  readonly #fleet: Fleet;
  readonly #sessions: Session[] = [];
  #rotation = 0;
  alive = true;
  draining = false;

  constructor(fleet: Fleet, workerId: string, slots: number) {
    this.#fleet = fleet;
    const defaults = { name: "", region: "", labels: {}, packageVersion: "0.7.0", heartbeatMs };
    this.info = { ...defaults, workerId, slots, graphs: [graph], store };
  }

  openSession(sendPermits: Session["sendPermits"]): Session {
    const session = { sendPermits, seen: 0, free: -1, reportedSeen: -1 };
    this.#sessions.push(session);
    const beat = () => {
      if (!this.alive) return;
      this.#rotation++;
      this.#distributePermits();
      this.#fleet.options.events.after(heartbeatMs, beat);
    };
    beat();
    return session;
  }

  /** Handles a coordinator's report that it has runs waiting for a slot. */
  onSlotsRequested(session: Session): void {
    this.#rotation = turnOf(this.#sessions.indexOf(session), this.#sessions.length);
    this.#distributePermits();
  }

  /** Returns false if the run is rejected. `onEnd` receives true if the run finished, or false if it was handed off. */
  tryAccept(run: Run, session: Session, onEnd: (done: boolean) => void): boolean {
    session.seen++;
    if (this.draining || this.running.size >= this.info.slots) {
      this.#updatePermits(session, session.free);
      return false;
    }
    this.running.add(run);
    this.#distributePermits();
    const { events, stepMs = Number.POSITIVE_INFINITY } = this.#fleet.options;
    // A draining worker hands off the run at its next checkpoint.
    const step = () => {
      const forMs = Math.min(stepMs, run.workMs);
      events.after(forMs, () => {
        if (!this.alive) return;
        run.workMs -= forMs;
        if (run.workMs > 0 && !this.draining) return step();
        this.running.delete(run);
        onEnd(run.workMs <= 0);
        this.#distributePermits();
      });
    };
    step();
    return true;
  }

  /** Stops accepting runs and hands off the active ones. */
  drain(): void {
    this.draining = true;
    this.#distributePermits();
  }

  #distributePermits(): void {
    const sessions = this.#sessions;
    const free = this.draining ? 0 : this.info.slots - this.running.size;
    const parts = this.#fleet.options.divide(free, sessions.length, this.#rotation);
    for (let index = 0; index < sessions.length; index++) this.#updatePermits(sessions[index]!, parts[index]!);
  }

  #updatePermits(session: Session, free: number): void {
    if (free === session.free && session.seen === session.reportedSeen) return;
    session.free = free;
    session.reportedSeen = session.seen;
    session.sendPermits(free, session.seen);
  }
}

export class Coordinator {
  readonly #fleet: Fleet;
  readonly #strategy: Strategy;
  readonly #links: Map<Worker, { readonly link: Link; readonly session: Session }> = new Map();
  #views: readonly Link[] = [];
  /** Runs that have already started go to the front, as in the real queue. */
  readonly #queue: Run[] = [];
  #hasRequestedSlots = false;

  constructor(fleet: Fleet) {
    this.#fleet = fleet;
    this.#strategy = fleet.options.strategy();
  }

  get queueDepth(): number {
    return this.#queue.length;
  }

  submit(run: Run): void {
    this.#queue.push(run);
    this.#pump();
  }

  connect(worker: Worker): void {
    const link = new Link(worker);
    const session = worker.openSession((free, seen) =>
      this.#afterLatency(() => {
        link.free = free;
        link.seen = seen;
        this.#pump();
      }),
    );
    this.#links.set(worker, { link, session });
    this.#views = [...this.#links.values()].map((known) => known.link);
  }

  disconnect(worker: Worker): void {
    const link = this.#links.get(worker)?.link;
    if (!link) return;
    link.healthy = false;
    this.#links.delete(worker);
    this.#views = [...this.#links.values()].map((known) => known.link);
    // A real coordinator learns from the store which runs finished before the link broke.
    this.#queue.unshift(...[...link.runs].filter(({ endCount }) => endCount === 0));
    this.#pump();
  }

  #afterLatency(run: () => void): void {
    this.#fleet.options.events.after(this.#fleet.options.delayMs, run);
  }

  #pump(): void {
    if (this.#queue.length === 0) this.#hasRequestedSlots = false;
    while (this.#queue.length > 0) {
      if (!this.#views.some(({ permits }) => permits > 0)) {
        this.#requestSlots();
        return;
      }
      const run = this.#queue[0]!;
      const { workers, eligible, failed } = findCandidates(this.#views, run);
      if (failed) return;
      this.#queue.shift();
      this.#dispatch(run, this.#strategy.choose(workers, run, eligible) as Link);
    }
  }

  /** As in `src/cluster/coordinator/dispatch/placer.ts`. */
  #requestSlots(): void {
    if (this.#hasRequestedSlots) return;
    this.#hasRequestedSlots = true;
    for (const [worker, { session }] of this.#links)
      this.#afterLatency(() => worker.alive && worker.onSlotsRequested(session));
  }

  #dispatch(run: Run, link: Link): void {
    const { worker } = link;
    const { session } = this.#links.get(worker)!;
    link.sent++;
    link.runs.add(run);
    const attempt = ++run.attempt;
    const isCurrent = () => run.attempt === attempt && link.healthy;
    this.#afterLatency(() => {
      if (!worker.alive) return;
      const accepted = worker.tryAccept(run, session, (done) => {
        if (done) this.#fleet.recordEnd(run, worker);
        this.#afterLatency(() => {
          if (!link.runs.delete(run) || done) return;
          this.#queue.unshift(run);
          this.#pump();
        });
      });
      if (accepted) this.#fleet.recordStart(run, worker);
      else {
        this.#fleet.rejections++;
        this.#afterLatency(() => {
          if (!isCurrent()) return;
          link.runs.delete(run);
          this.#queue.unshift(run);
          this.#pump();
        });
      }
    });
  }
}

export class Fleet {
  readonly options: FleetOptions;
  readonly workers: Worker[] = [];
  readonly coordinators: readonly Coordinator[];
  rejections = 0;
  onStart: (run: Run, worker: Worker) => void = () => {};
  onEnd: (run: Run, worker: Worker) => void = () => {};
  #nextWorkerId = 0;

  constructor(options: FleetOptions) {
    this.options = options;
    this.coordinators = Array.from({ length: options.coordinators }, () => new Coordinator(this));
  }

  /** Adds a worker, which each coordinator discovers after a random delay. */
  join(slots: number): void {
    const worker = new Worker(this, `w-${this.#nextWorkerId++}`, slots);
    this.workers.push(worker);
    const { events, random } = this.options;
    for (const coordinator of this.coordinators) {
      events.after(random() * heartbeatMs, () => worker.alive && coordinator.connect(worker));
    }
  }

  /** Simulates SIGKILL: the worker's links break and its runs are requeued. */
  kill(worker: Worker): void {
    worker.alive = false;
    this.workers.splice(this.workers.indexOf(worker), 1);
    for (const coordinator of this.coordinators) {
      this.options.events.after(this.options.delayMs, () => coordinator.disconnect(worker));
    }
  }

  /** Simulates SIGTERM: the worker hands off its runs at their next checkpoints and then exits. */
  drain(worker: Worker): void {
    worker.drain();
    this.workers.splice(this.workers.indexOf(worker), 1);
    const exitWhenIdle = () => {
      if (worker.running.size > 0) return this.options.events.after(heartbeatMs, exitWhenIdle);
      worker.alive = false;
      for (const coordinator of this.coordinators) {
        this.options.events.after(this.options.delayMs, () => coordinator.disconnect(worker));
      }
    };
    this.options.events.after(heartbeatMs, exitWhenIdle);
  }

  recordStart(run: Run, worker: Worker): void {
    run.startedMs ??= this.options.events.nowMs;
    this.onStart(run, worker);
  }

  recordEnd(run: Run, worker: Worker): void {
    run.endCount++;
    this.onEnd(run, worker);
  }
}
