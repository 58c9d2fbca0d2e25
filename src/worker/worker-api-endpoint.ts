/** Implements a worker's API: one session per connected coordinator, and single-run `execute` calls. */

import { AgentmaticError, fromErrorValue } from "../errors.ts";
import { annotateAcceptedError } from "../run/errors/idempotent-retry-advice.ts";
import { AsyncQueue } from "../run/events/async-queue.ts";
import { readEarlyUpdate } from "../run/events/early-task-updates.ts";
import { EventBacklog, eventBytes, waitForBoth } from "../run/events/event-backpressure.ts";
import { unpackTokens } from "../run/events/packed-model-tokens.ts";
import { maxUnreadBytes } from "../run/events/run-event.ts";
import { rethrowAsServiceError } from "../run/store/transient-errors.ts";
import type {
  Dispatch,
  ExecuteFrame,
  NewRun,
  RunEnd,
  ToCoordinator,
  ToWorker,
  WorkerEndpoint,
  WorkerInfo,
} from "../run/worker-protocol-types.ts";
import { allocatePermits, turnOf } from "./allocate-slots-to-coordinators.ts";
import { CoordinatorSession } from "./coordinator-session.ts";
import { acceptDirectRun } from "./direct-run-admission.ts";
import type { RunSubscriber } from "./run-event-publisher.ts";
import type { WorkerSlots } from "./run-execution-slots.ts";

/** An empty frame that shows the coordinator that an otherwise quiet run is alive. */
const keepAliveFrame: ExecuteFrame = { type: "events", events: [] };
/** The most unread frames per `execute` call. */
const maxBufferedFrames = 256;

export class LocalWorkerEndpoint implements WorkerEndpoint {
  readonly #worker: WorkerSlots;
  readonly #sessions: CoordinatorSession[] = [];
  #turn = 0;

  constructor(worker: WorkerSlots) {
    this.#worker = worker;
    worker.onChange(() => this.#distributePermits());
  }

  async describe(): Promise<{ worker: WorkerInfo; draining: boolean }> {
    return { worker: this.#worker.info, draining: this.#worker.draining };
  }

  async *link(inbound: AsyncIterable<ToWorker>, signal: AbortSignal): AsyncIterable<ToCoordinator> {
    const session: CoordinatorSession = new CoordinatorSession(this.#worker, {
      // Permits need to rotate only if there are fewer free slots than coordinators.
      beat: () =>
        this.#distributePermits(this.#worker.free < this.#connectedSessions.length ? this.#turn + 1 : this.#turn),
      waiting: () =>
        this.#distributePermits(turnOf(this.#connectedSessions.indexOf(session), this.#connectedSessions.length)),
    });
    this.#sessions.push(session);
    try {
      void session.read(inbound);
      signal.addEventListener("abort", () => session.close(), { once: true });
      if (signal.aborted) session.close();
      yield* session.frames();
    } finally {
      session.close();
      this.#sessions.splice(this.#sessions.indexOf(session), 1);
      this.#distributePermits();
    }
  }

  async *execute(run: NewRun | Dispatch, signal: AbortSignal): AsyncIterable<ExecuteFrame> {
    // A dispatch that arrives outside a link has no permit.
    if (run.type === "dispatch" && !this.#worker.find(run.runId)) this.#worker.checkFree();
    const frames = new AsyncQueue<ExecuteFrame>(maxBufferedFrames);
    let flow: Promise<void> | undefined;
    const backlog = new EventBacklog();
    const send = (frame: ExecuteFrame) => {
      backlog.add(bytesOf(frame));
      if (backlog.bytes > maxUnreadBytes) {
        frames.close(
          new AgentmaticError(
            "ResourceExhausted",
            `The caller fell more than ${maxUnreadBytes} bytes of events behind. Read faster or request fewer event kinds.`,
          ),
        );
      } else flow = frames.send(frame).catch(() => undefined);
    };
    const subscriber: RunSubscriber = {
      event: (event) => {
        if (!readEarlyUpdate(event)) send({ type: "events", events: unpackTokens(event) });
      },
      end: (end) => {
        send(end);
        void flow?.then(() => frames.close());
      },
      waitForCapacity: () => waitForBoth(frames.size < maxBufferedFrames ? undefined : flow, backlog.waitForCapacity()),
    };
    const taken =
      run.type === "dispatch"
        ? this.#worker.take(run, subscriber)
        : await acceptDirectRun(this.#worker, run, subscriber, signal).catch(rethrowAsServiceError);
    if ("status" in taken) {
      yield taken;
      return;
    }
    const { active, created } = "active" in taken ? taken : { active: taken, created: false };
    // A directly submitted run is cancelled when the caller that created it disconnects.
    const onAbort = () => {
      if (created) active.stop.cancel();
      active.publisher.unsubscribe(subscriber);
      backlog.clear();
      frames.close();
    };
    signal.addEventListener("abort", onAbort, { once: true });
    if (signal.aborted) onAbort();
    const dispatched = run.type === "dispatch";
    const stopKeepAlive = dispatched ? this.#startKeepAlive(frames) : () => {};
    try {
      for await (const frame of frames) {
        backlog.take(bytesOf(frame));
        // A coordinator receives non-terminal end frames too, and decides what happens to the run.
        if (frame.type === "end" && !dispatched) throwIfUnfinished(frame);
        yield frame;
      }
    } finally {
      stopKeepAlive();
      signal.removeEventListener("abort", onAbort);
      active.publisher.unsubscribe(subscriber);
      backlog.clear();
    }
  }

  /**
   * Sends a keep-alive now, which acknowledges the dispatch, and then every heartbeat until the returned function is
   * called.
   */
  #startKeepAlive(frames: AsyncQueue<ExecuteFrame>): () => void {
    const { ports, heartbeatMs } = this.#worker;
    let cancel = () => {};
    const beat = () => {
      // An unread frame already serves as a keep-alive.
      if (frames.size === 0) frames.push(keepAliveFrame);
      cancel = ports.timers.after(heartbeatMs, beat);
    };
    beat();
    return () => cancel();
  }

  get #connectedSessions(): readonly CoordinatorSession[] {
    return this.#sessions.filter(({ isConnected }) => isConnected);
  }

  /** Distributes free slots as permits among the coordinators that have completed the handshake. */
  #distributePermits(turn = this.#turn): void {
    this.#turn = turn;
    const sessions = this.#connectedSessions;
    const busy = sessions.map(({ hasRuns }) => hasRuns);
    const parts = allocatePermits(this.#worker.free, busy, this.#turn);
    for (const [index, session] of sessions.entries()) session.grantPermits(parts[index]!);
  }
}

function bytesOf(frame: ExecuteFrame): number {
  if (frame.type === "end") return 0;
  return frame.events.reduce((sum, event) => sum + eventBytes(event), 0);
}

/** Throws the attempt's error if the run is not terminal, because a direct caller has no coordinator to retry it. */
function throwIfUnfinished(end: RunEnd): void {
  if (end.status !== "queued") return;
  const error = end.error
    ? fromErrorValue(end.error)
    : new AgentmaticError("Unavailable", "The attempt stopped before the run finished");
  rethrowAsServiceError(annotateAcceptedError(error, end.runId));
}
