/** Implements `wait` and `join`: follows a run from one attempt to the next, until it ends or needs a person. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import type { FollowUntil, JoinFrame, JoinOptions, RunResult, WaitOptions } from "../../run/api/runs-api.ts";
import { shutdownError } from "../../run/errors/shutdown-error.ts";
import { pickDelivery } from "../../run/events/delivery-options.ts";
import type { EventKind } from "../../run/events/run-event.ts";
import { awaitsItsTurn, isPausedElsewhere, isTerminal } from "../../run/run-record.ts";
import { type RunSummary, summarizeRun } from "../../run/run-summary.ts";
import type { RunEnd } from "../../run/worker-protocol-types.ts";
import {
  endInterrupts,
  needsAnswer,
  pendingInterrupts,
} from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { runNotFound } from "../../storage/checkpoint/store-errors.ts";
import { type Cursor, readCursor, withAttempt, writeCursor } from "../../storage/feed/cursor.ts";
import type { FeedEvent } from "../../storage/feed/feed-reader.ts";
import { type FeedRegistry, toFeedRun } from "../../storage/feed/feed-registry.ts";
import { lostEventsError } from "../../storage/feed/lost-events-error.ts";
import { renumberAttempt } from "../../storage/feed/notices.ts";
import {
  findFormerRecordStart,
  rebuildEventsFromCheckpoints,
} from "../../storage/feed/rebuild-events-from-checkpoints.ts";
import type { FeedRun } from "../../storage/feed/run-feed.ts";
import { awaitNextAttempt, isPausedAt } from "../../storage/waits/await-wake-up.ts";
import { isServerShutdown, watchDisconnect } from "./detect-disconnect-or-shutdown.ts";
import type { DisconnectCanceller } from "./disconnect-canceller.ts";
import { joinedEvent } from "./response-views.ts";
import type { RunReader } from "./run-reader.ts";

export interface RunFollowerOptions {
  readonly coordinator: CoordinatorCore;
  readonly feeds: FeedRegistry;
  readonly reader: RunReader;
  readonly canceller: DisconnectCanceller;
}

/** A follower stays while its run is queued or paused, so it must not keep the whole record, which has the input. */
interface FollowedRun {
  readonly run: RunSummary;
  readonly feedRun: FeedRun;
}

/** By default, `join` streams every kind except `tasks`. */
const defaultEventKinds: readonly EventKind[] = ["values", "updates", "messages", "custom", "checkpoints"];

export class RunFollower {
  readonly #options: RunFollowerOptions;
  readonly #closing: AbortController = new AbortController();

  constructor(options: RunFollowerOptions) {
    this.#options = options;
  }

  close(): void {
    const text = "The coordinator is closed. The run continues; follow it through another coordinator.";
    this.#closing.abort(shutdownError(text));
  }

  async wait(id: string, options: WaitOptions, signal?: AbortSignal): Promise<RunResult> {
    const { coordinator, reader, canceller } = this.#options;
    const until = untilOf(options);
    // A remote runner knows the run's own ID, and checks the attempt of the result itself.
    const first = options.encoded && until === "pause" ? undefined : await reader.record(id).then(summarizeRun);
    const runId = first?.spec.runId ?? id;
    const disconnect = watchDisconnect(signal);
    let run = first;
    try {
      for (;;) {
        const { end: ending, record } = await coordinator.subscribe(runId, [], undefined, pickDelivery(options));
        run = record;
        const end = await Promise.race([ending, disconnect.promise]);
        if (!end) throw disconnectError(signal);
        // The store can wake a run before its coordinator has learned of the pause.
        if (end.attempt < (first?.state.woken?.attempt ?? 0) && (await this.#hasWokenSince(end))) continue;
        if (await this.#awaitContinuation(end, until, signal)) continue;
        const result = await this.#result(record, end, options);
        if (result) return result;
      }
    } catch (thrown) {
      if (run && options.onDisconnect === "cancel" && signal?.aborted && !isServerShutdown(signal))
        await canceller.cancel(run.spec);
      throw thrown;
    } finally {
      disconnect.cancel();
    }
  }

  async *join(id: string, options: JoinOptions, signal?: AbortSignal): AsyncGenerator<JoinFrame, void> {
    const { feeds, canceller } = this.#options;
    const { after, events = defaultEventKinds, mergeTokens } = options;
    const cursor = after === undefined ? { position: undefined } : readCursor("after", after);
    const followed = await this.#open(id);
    if (options.upToSeq !== undefined)
      return yield* this.#replay(followed, cursor, { events, upToSeq: options.upToSeq });
    const { spec } = followed.run;
    const stopExpecting = feeds.expectWakeUps(spec.threadId, events, { ...pickDelivery(options), mergeTokens });
    let isDisconnect = true;
    try {
      const result = yield* this.#streamEvents(followed, cursor, options, signal);
      isDisconnect = result === undefined;
      if (result) yield { type: "end", ...result };
    } catch (thrown) {
      // A server-side failure is not a disconnect, so it must not cancel the run.
      isDisconnect = signal?.aborted === true && AgentmaticError.is(thrown, "Cancelled");
      if (!isDisconnect) throw thrown;
    } finally {
      stopExpecting();
      if (isDisconnect && options.onDisconnect === "cancel" && !isServerShutdown(signal)) await canceller.cancel(spec);
    }
  }

  async *#replay(
    { run, feedRun: { subgraphs = false } }: FollowedRun,
    cursor: Cursor,
    { events: kinds, upToSeq: upTo }: Required<Pick<JoinOptions, "events" | "upToSeq">>,
  ): AsyncGenerator<JoinFrame, void> {
    const range = { kinds, subgraphs, after: cursor.position, upTo };
    for await (const { event, position } of rebuildEventsFromCheckpoints(
      this.#options.coordinator.saver,
      run.spec,
      range,
    )) {
      const id = withAttempt(writeCursor({ position }), cursor.attempt ?? 1);
      yield joinedEvent({ event: { ...event, attempt: 1 }, id }, run.spec.correlationId, false);
    }
  }

  /** Reads one feed for each wake-up. Returns undefined if the caller disconnected. */
  async *#streamEvents(
    first: FollowedRun,
    start: Cursor,
    options: JoinOptions,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<JoinFrame, RunResult | undefined> {
    const { coordinator, feeds } = this.#options;
    const { events: kinds = defaultEventKinds, encoded = false, awaited, mergeTokens } = options;
    const reading = {
      kinds,
      setsPace: encoded && awaited !== false,
      delivery: { ...pickDelivery(options), mergeTokens },
    };
    let { run, feedRun } = first;
    let position = start.position ?? (await findFormerRecordStart(coordinator.saver, run, start.formerTicket));
    let cursor: Cursor = { ...start, position };
    let fromAttempt = start.attempt ?? 1;
    // The cursor of a resume names an attempt that has not begun, if another run holds the thread.
    if (run.state.attempt < fromAttempt && run.state.pause?.dueMs === 0) {
      await this.#awaitNextAttempt(run, signal);
      ({ run, feedRun } = await this.#open(run.spec.runId));
    }
    for (;;) {
      // A run that is cancelled during a pause ends without a further attempt.
      const attempt = Math.min(fromAttempt, run.state.attempt);
      const { woken } = run.state;
      const { correlationId } = run.spec;
      let lastId = "";
      const convert = ({ event, id }: FeedEvent) => {
        lastId = id || lastId;
        if (!woken && attempt === 1) return joinedEvent({ event, id }, correlationId, encoded);
        const firstAttempt = woken && event.attempt >= woken.attempt ? woken.attempt : attempt;
        const renumbered = { event: renumberAttempt(event, firstAttempt), id: id && withAttempt(id, firstAttempt) };
        return joinedEvent(renumbered, correlationId, encoded);
      };
      const isOver = attempt < fromAttempt && isTerminal(run.state.status) && start.attempt !== fromAttempt;
      if (isOver) return await this.wait(run.spec.runId, { ...options, onDisconnect: "continue" }, signal);
      const end = yield* feeds.read({ ...feedRun, attempt }, { ...reading, cursor, convert }, signal);
      if (!end) return undefined;
      if (end.attempt >= attempt && !(await this.#awaitContinuation(end, untilOf(options), signal))) {
        const result = await this.#result(run, end, options);
        if (!result) throw lostEventsError(run.spec.runId);
        return result;
      }
      // The uncommitted events of an attempt that has paused are not retracted.
      if (lastId) position = readCursor("after", lastId).position;
      cursor = { position };
      fromAttempt = Math.max(attempt, end.attempt + 1);
      ({ run, feedRun } = await this.#open(run.spec.runId));
    }
  }

  async #open(id: string): Promise<FollowedRun> {
    const { coordinator, feeds, reader } = this.#options;
    const endedAttempt = feeds.endedAttempt(id);
    const record = await reader.record(id);
    const { status, woken } = record.state;
    // A failover has lost the final commit (P32).
    if (endedAttempt >= (woken?.attempt ?? 1) && !isTerminal(status)) feeds.discardResult(id);
    await coordinator.enforcer.checkRunReader(record.spec);
    return { run: summarizeRun(record), feedRun: toFeedRun(record) };
  }

  /** Waits until something has happened to the run after `end`. Returns false at once if the caller is to get that end. */
  async #awaitContinuation(
    end: RunEnd,
    until: FollowUntil | undefined,
    signal: AbortSignal | undefined,
  ): Promise<boolean> {
    if (end.status === "succeeded" || until === "pause") return false;
    if (end.status !== "interrupted") return await this.#hasWokenSince(end);
    const run = await this.#read(end.runId);
    if (isPausedElsewhere(run.state)) return false;
    const isAtPause = isPausedAt(run, end.attempt);
    const isAnswered = !isAtPause || run.state.pause?.dueMs === 0;
    if ((until === "question" || !isAnswered) && (await this.#needsPerson(run, end))) return false;
    if (isAtPause) await this.#awaitNextAttempt(run, signal);
    // After a failover, the run may be back before its pause (P32).
    return isAtPause || isTerminal(run.state.status) || (run.state.woken?.attempt ?? 0) > end.attempt;
  }

  /** Whether the pause is at a question or a breakpoint. */
  async #needsPerson({ spec, state }: RunSummary, end: RunEnd): Promise<boolean> {
    const isComplete = (end.live ?? end.interrupts) !== undefined || end.checkpointId === null;
    const stored = isComplete
      ? undefined
      : await this.#options.coordinator.saver.get(spec.threadId, "", end.checkpointId!);
    const interrupts = stored ? pendingInterrupts(stored) : endInterrupts(end);
    // An end that was loaded from the store after the wake-up has no interrupts either.
    return (
      interrupts.some(needsAnswer) ||
      (interrupts.length === 0 && state.attempt === end.attempt && !awaitsItsTurn(state))
    );
  }

  async #hasWokenSince({ runId, attempt }: RunEnd): Promise<boolean> {
    return ((await this.#read(runId)).state.woken?.attempt ?? 0) > attempt;
  }

  async #awaitNextAttempt(run: RunSummary, signal: AbortSignal | undefined): Promise<void> {
    const { coordinator } = this.#options;
    const stop = signal ? AbortSignal.any([signal, this.#closing.signal]) : this.#closing.signal;
    const next = await awaitNextAttempt(coordinator, run, stop);
    if (stop.aborted) throw isServerShutdown(stop) ? stop.reason : disconnectError(stop);
    if (!next) throw runNotFound(run.spec.runId);
  }

  /** Returns undefined if a failover has lost the end. */
  async #result(before: RunSummary, end: RunEnd, options: WaitOptions): Promise<RunResult | undefined> {
    const { reader } = this.#options;
    const result = await reader.recordResult(before, end, options);
    // A remote runner tells pauses apart by their attempt, which a view counts from the latest wake-up.
    if (result && options.encoded && untilOf(options) === "pause")
      return { ...result, run: { ...result.run, attempt: end.attempt } };
    // Most runs succeed without a pause, and cost no further read.
    const isPlain = end.status === "succeeded" && end.attempt === 1;
    return !result || isPlain || options.until === "pause" ? result : await reader.toRunResult(result);
  }

  async #read(runId: string): Promise<RunSummary> {
    const run = await this.#options.coordinator.saver.getRun(runId, { omitInput: true });
    if (!run) throw runNotFound(runId);
    return run;
  }
}

function untilOf({ until, encoded }: WaitOptions): FollowUntil | undefined {
  return until ?? (encoded ? "pause" : undefined);
}

function disconnectError(signal: AbortSignal | undefined): AgentmaticError {
  return new AgentmaticError("Cancelled", "The caller disconnected before the run ended.", { cause: signal?.reason });
}
