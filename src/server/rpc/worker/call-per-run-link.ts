/**
 * Emulates the coordinator-worker stream with one call per run, for `fetch` and HTTP/1.1 proxies, which lack
 * bidirectional streaming. Each call streams back the run's events and result.
 *
 * Idle workers are not probed. A call that misses `maxMissedHeartbeats` heartbeats is aborted and its run is handed
 * off. Each call may reach a different process, so the link generates the worker ID itself.
 */
import { AgentmaticError, errorValue } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { AsyncQueue } from "../../../run/events/async-queue.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import { checkSameStore } from "../../../run/store/check-same-store.ts";
import type {
  Dispatch,
  ToCoordinator,
  ToWorker,
  WorkerEndpoint,
  WorkerInfo,
} from "../../../run/worker-protocol-types.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import { raceAbort } from "../../../util/concurrency/race-abort.ts";
import { isServerResponse } from "../conversion/errors.ts";

/** Calls are paused while this many frames are waiting for the coordinator. */
const maxBufferedFrames = 1_024;
const maxMissedHeartbeats = 3;
/** Backoff after a dropped call, so that a failing worker is not retried in a tight loop. */
const retryBackoff: BackoffPolicy = { initialMs: 50, maxMs: 2_000 };
/** An open call cannot add event kinds, so it requests all that a later subscriber might want. */
const requestedKinds: readonly EventKind[] = ["values", "updates", "messages", "custom", "checkpoints", "retract"];

type Callable = Pick<WorkerEndpoint, "describe" | "execute">;

interface Call {
  readonly dispatch: Dispatch;
  readonly stop: AbortController;
  wanted: ReadonlySet<EventKind>;
  /** Set while the run's subscribers are full. Reading pauses, which applies backpressure to the worker. */
  paused: PromiseWithResolvers<void> | undefined;
  /** True once the worker has accepted the run. */
  accepted: boolean;
}

export class CallPerRunLink {
  readonly #worker: Callable;
  readonly #ports: Ports;
  /** Stays the same across reconnects. A worker restart shows only as dropped calls. */
  readonly #id: string;
  #lastDropMs = Number.NEGATIVE_INFINITY;
  #retries = 0;

  constructor(worker: Callable, ports: Ports) {
    this.#worker = worker;
    this.#ports = ports;
    this.#id = ports.ids.next();
  }

  /**
   * Implements `WorkerEndpoint.link`. Throws `Unavailable` if the worker is unreachable, or `FailedPrecondition` if its
   * store differs.
   */
  async *link(inbound: AsyncIterable<ToWorker>, signal: AbortSignal): AsyncGenerator<ToCoordinator, void> {
    const frames = inbound[Symbol.asyncIterator]();
    const first = await frames.next();
    if (first.done) return;
    if (first.value.type !== "hello")
      throw new AgentmaticError(
        "InvalidArgument",
        `frame: a worker connection must start with a "hello" frame, got "${first.value.type}"`,
      );
    const { worker, draining } = await this.#worker.describe(signal);
    if (signal.aborted) return;
    checkSameStore(first.value.store, worker.store);
    const info = { ...worker, workerId: this.#id };
    const connection = new Connection(this.#worker, this.#ports, info, () => this.#pause(signal), first.value.region);
    signal.addEventListener("abort", () => connection.close(), { once: true });
    connection.begin(draining);
    void connection.read(frames);
    try {
      yield* connection.out;
    } finally {
      connection.close();
    }
  }

  /** Waits before the next call. The delay doubles with each consecutive dropped call. */
  async #pause(signal: AbortSignal): Promise<void> {
    const nowMs = this.#ports.clock.monotonicMs();
    const isConsecutive = nowMs - this.#lastDropMs < retryBackoff.maxMs * 2;
    this.#retries = isConsecutive ? this.#retries + 1 : 0;
    this.#lastDropMs = nowMs;
    await sleep(this.#ports.timers, exponentialDelayMs(retryBackoff, this.#retries), signal).catch(() => undefined);
  }
}

class Connection {
  readonly out: AsyncQueue<ToCoordinator> = new AsyncQueue(maxBufferedFrames);
  readonly #worker: Callable;
  readonly #ports: Ports;
  readonly #info: WorkerInfo;
  readonly #pause: () => Promise<void>;
  /** The coordinator's region. */
  readonly #region: string | undefined;
  readonly #calls: Map<string, Call> = new Map();
  #cancelHeartbeat: () => void = () => {};
  #dispatchCount = 0;
  #acknowledgedCount = 0;
  #heartbeatCount = 0;

  constructor(
    worker: Callable,
    ports: Ports,
    info: WorkerInfo,
    pause: () => Promise<void>,
    region: string | undefined,
  ) {
    this.#region = region;
    this.#worker = worker;
    this.#ports = ports;
    this.#info = info;
    this.#pause = pause;
  }

  begin(draining: boolean): void {
    void this.#send({ type: "welcome", worker: this.#info });
    if (draining) void this.#send({ type: "draining" });
    this.#sendPermits();
    this.#sendHeartbeat();
  }

  /** Aborts all calls. Their runs continue on the worker, as they do when a stream breaks. */
  close(error?: AgentmaticError): void {
    if (this.out.closed) return;
    this.#cancelHeartbeat();
    this.out.close(error);
    for (const { stop, paused } of this.#calls.values()) {
      stop.abort(new AgentmaticError("Cancelled", "The connection to the worker was closed."));
      paused?.resolve();
    }
  }

  async read(frames: AsyncIterator<ToWorker>): Promise<void> {
    for (let next = await frames.next(); !next.done; next = await frames.next()) this.#receive(next.value);
    this.close();
  }

  #receive(frame: ToWorker): void {
    if (frame.type === "dispatch") {
      this.#dispatchCount++;
      void this.#run(frame);
    } else if (frame.type === "attach") {
      const { runId, attempt, events } = frame;
      const call = this.#calls.get(runId);
      if (call?.dispatch.attempt === attempt) {
        call.wanted = new Set(events);
        void this.#send({ type: "accepted", runId, attempt });
      } else this.#reportLost(runId, attempt);
    } else if (frame.type === "replay") {
      void this.#send({ type: "replayed", requestId: frame.requestId, events: [], found: false, hasMore: false });
    } else if (frame.type === "flow") {
      const call = this.#calls.get(frame.runId);
      if (!call || frame.open === (call.paused === undefined)) return;
      call.paused?.resolve();
      call.paused = frame.open ? undefined : Promise.withResolvers();
    }
    // Cancel frames are ignored: the worker sees the request in the run record when it renews its lease.
  }

  async #run(dispatch: Dispatch): Promise<void> {
    const { runId, attempt, events } = dispatch;
    const stop = new AbortController();
    const call: Call = { dispatch, stop, wanted: new Set(events), paused: undefined, accepted: false };
    this.#calls.set(runId, call);
    const problem = await this.#forwardFrames(call).catch((thrown) => AgentmaticError.from(thrown));
    if (this.#calls.get(runId) === call) this.#calls.delete(runId);
    if (this.out.closed) return;
    if (problem && !call.accepted && !stop.signal.aborted && isServerResponse(problem)) {
      await this.#send({ type: "refusal", runId, attempt, error: errorValue(problem) });
    } else if (problem) await this.#handleDroppedCall(runId, attempt);
    this.#sendPermits();
  }

  /** Forwards the run's frames until it ends. Returns an error if the stream closes first. */
  async #forwardFrames(call: Call): Promise<AgentmaticError | undefined> {
    const { dispatch, stop } = call;
    const { runId, attempt } = dispatch;
    const request = { ...dispatch, events: requestedKinds, coordinatorRegion: this.#region };
    const frames = this.#worker.execute(request, stop.signal)[Symbol.asyncIterator]();
    for (;;) {
      const next = await this.#withHeartbeatTimeout(stop, frames.next());
      if (!call.accepted) await this.#send({ type: "accepted", runId, attempt });
      call.accepted = true;
      if (next.done)
        return new AgentmaticError("Unavailable", `The worker closed the stream before run ${runId} ended.`);
      if (next.value.type === "end") {
        await this.#send(next.value);
        return undefined;
      }
      const events = next.value.events.filter(({ kind }) => call.wanted.has(kind));
      if (events.length > 0) await this.#send({ type: "events", events });
      await call.paused?.promise;
    }
  }

  /** Awaits the response, and aborts the call if the heartbeat times out. */
  async #withHeartbeatTimeout<T>(stop: AbortController, response: Promise<T>): Promise<T> {
    const timeoutMs = this.#info.heartbeatMs * maxMissedHeartbeats;
    const cancel = this.#ports.timers.after(timeoutMs, () => {
      stop.abort(new AgentmaticError("Unavailable", `The worker sent no heartbeat for ${timeoutMs} ms.`));
    });
    return await raceAbort(stop.signal, response).finally(cancel);
  }

  /** The run's outcome is unknown, so it is reported lost. That fences its attempt before another worker gets it. */
  async #handleDroppedCall(runId: string, attempt: number): Promise<void> {
    await this.#pause();
    const stop = new AbortController();
    try {
      const { draining } = await this.#withHeartbeatTimeout(stop, this.#worker.describe(stop.signal));
      if (draining) await this.#send({ type: "draining" });
      this.#reportLost(runId, attempt);
    } catch (thrown) {
      this.close(AgentmaticError.from(thrown, "Unavailable"));
    }
  }

  #reportLost(runId: string, attempt: number): void {
    const error = errorValue(
      new AgentmaticError("NotFound", `The coordinator has no open connection to this worker for run ${runId}.`),
    );
    void this.#send({ type: "refusal", runId, attempt, error });
  }

  #sendPermits(): void {
    this.#acknowledgedCount = this.#dispatchCount;
    void this.#send({
      type: "permits",
      seen: this.#dispatchCount,
      free: Math.max(0, this.#info.slots - this.#calls.size),
    });
  }

  /** Generates the link's heartbeats locally. Each call monitors its own run's liveness. */
  #sendHeartbeat(): void {
    // Without this, the coordinator would take a slow cold start for lost dispatches.
    if (this.#acknowledgedCount < this.#dispatchCount) this.#sendPermits();
    this.out.push({
      type: "heartbeat",
      count: ++this.#heartbeatCount,
      active: this.#calls.size,
      loopDelayMs: 0,
      waiting: 0,
    });
    this.#cancelHeartbeat = this.#ports.timers.after(this.#info.heartbeatMs, () => this.#sendHeartbeat());
  }

  /** Waits for buffer space. Drops the frame if the link is closed. */
  async #send(frame: ToCoordinator): Promise<void> {
    await this.out.send(frame).catch(() => undefined);
  }
}
