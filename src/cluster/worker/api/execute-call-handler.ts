/** Handles the worker's `Execute` call, which executes one run outside a coordinator session and streams its events. */
import { AgentmaticError, fromErrorValue } from "../../../errors.ts";
import { annotateAcceptedError } from "../../../run/errors/idempotent-retry-advice.ts";
import { rethrowAsServiceError } from "../../../run/errors/transient-store-errors.ts";
import { AsyncQueue } from "../../../run/events/async-queue.ts";
import { readEarlyUpdate } from "../../../run/events/early-task-updates.ts";
import { EventBacklog, eventBytes, waitForBoth } from "../../../run/events/event-backpressure.ts";
import { unpackTokens } from "../../../run/events/packed-model-tokens.ts";
import { maxUnreadBytes } from "../../../run/events/run-event.ts";
import type { Dispatch, ExecuteFrame, NewRun, RunEnd } from "../../../run/worker-protocol-types.ts";
import type { RunSubscriber } from "../execution/run-event-publisher.ts";
import type { RunExecutionSlots } from "../run-execution-slots.ts";
import { admitDirectRun } from "./direct-run-admission.ts";
import { ResidencyFrameFilter } from "./residency-frame-filter.ts";

/** An empty frame that shows the coordinator that an otherwise quiet run is alive. */
const keepAliveFrame: ExecuteFrame = { type: "events", events: [] };
/** The most unread frames per `execute` call. */
const maxBufferedFrames = 256;

export async function* handleExecuteCall(
  worker: RunExecutionSlots,
  run: NewRun | Dispatch,
  signal: AbortSignal,
): AsyncIterable<ExecuteFrame> {
  // A dispatch that arrives outside a link has no permit.
  if (run.type === "dispatch" && !worker.find(run.runId)) worker.checkFree();
  const frames = new AsyncQueue<ExecuteFrame>(maxBufferedFrames);
  let lastSend: Promise<void> | undefined;
  const backlog = new EventBacklog();
  const deliver = (frame: ExecuteFrame) => {
    lastSend = frames.send(frame).catch(() => undefined);
    if (frame.type === "end") void lastSend.then(() => frames.close());
  };
  const filter = ResidencyFrameFilter.ifNeeded(worker, run.type === "dispatch" ? run.coordinatorRegion : undefined, {
    send: deliver,
    drop: (frame: ExecuteFrame) => backlog.take(bytesOf(frame)),
  });
  const send = (frame: ExecuteFrame) => {
    backlog.add(bytesOf(frame));
    if (backlog.bytes > maxUnreadBytes) {
      frames.close(
        new AgentmaticError(
          "ResourceExhausted",
          `The caller fell more than ${maxUnreadBytes} bytes of events behind. Read faster or request fewer event kinds.`,
        ),
      );
    } else if (filter) filter.push(run.runId, frame);
    else deliver(frame);
  };
  const subscriber: RunSubscriber = {
    event: (event) => {
      if (!readEarlyUpdate(event)) send({ type: "events", events: unpackTokens(event) });
    },
    end: send,
    waitForCapacity: () =>
      waitForBoth(frames.size < maxBufferedFrames ? undefined : lastSend, backlog.waitForCapacity()),
  };
  const taken =
    run.type === "dispatch"
      ? worker.take(run, subscriber)
      : await admitDirectRun(worker, run, subscriber, signal).catch(rethrowAsServiceError);
  if ("status" in taken) {
    yield taken;
    return;
  }
  const { active, created } = "active" in taken ? taken : { active: taken, created: false };
  // A directly submitted run is cancelled when the caller that created it disconnects.
  const onAbort = () => {
    if (created) active.cancellation.cancel();
    active.publisher.unsubscribe(subscriber);
    backlog.clear();
    frames.close();
  };
  signal.addEventListener("abort", onAbort, { once: true });
  if (signal.aborted) onAbort();
  const dispatched = run.type === "dispatch";
  const stopKeepAlive = dispatched ? startKeepAlive(worker, frames) : () => {};
  try {
    for await (const frame of frames) {
      backlog.take(bytesOf(frame));
      // A coordinator receives non-terminal end frames too, and decides what happens to the run.
      if (frame.type === "end" && !dispatched) throwIfUnfinished(frame);
      // A direct caller's refused answer is a failure, although the run is paused again.
      yield frame.type === "end" && !dispatched && frame.status === "interrupted" && frame.error
        ? { ...frame, status: "failed" }
        : frame;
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
function startKeepAlive(worker: RunExecutionSlots, frames: AsyncQueue<ExecuteFrame>): () => void {
  const { ports, heartbeatMs } = worker;
  let cancel = () => {};
  const beat = () => {
    // An unread frame already serves as a keep-alive.
    if (frames.size === 0) frames.push(keepAliveFrame);
    cancel = ports.timers.after(heartbeatMs, beat);
  };
  beat();
  return () => cancel();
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
