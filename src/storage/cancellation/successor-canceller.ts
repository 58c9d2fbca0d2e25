/**
 * Cancels a selection of runs, together with the selected runs that descend from them (docs/internals/events.md). A listing cannot find those:
 *
 * 1. A run logs the submission of its successor.
 * 2. A caller lists the runs, and cancels that one.
 * 3. A supervisor admits the successor.
 *
 * The cancellation is therefore added to the child log of each run and descendant. Whatever is admitted from that log later inherits it, and
 * starts cancelled if it is selected. The caller waits for the admissions that were under way, and continues with their runs.
 *
 * A caller outside a run's regions may not read that log. It stores a timer, and a coordinator inside them continues from that run.
 */

import { type Ports, sleep } from "../../ports.ts";
import { type CancellationTerms, directOnlyTerm, isSelected } from "../../run/cancellation-terms.ts";
import { tenantOf } from "../../run/owner.ts";
import { isEnding, noteOf, type RunRecord } from "../../run/run-record.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { type CancellationTask, encodeTimer } from "../../run/store/timer-documents.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { ChildLog } from "../waits/children/child-log.ts";
import type { Child } from "../waits/children/child-log-state.ts";
import { mayPassSignals, passedRunIdOf, readSignalsToPass } from "../waits/messages/stored-messages.ts";
import { isPausedOrHalted } from "../waits/thread-runs/cancel-run.ts";

export interface CancellationHost {
  readonly saver: Saver;
  readonly ports: Ports;
  /** Whether this process may read the thread. */
  isInRegion(threadId: string): Promise<boolean>;
  /** Cancels the run at any stage. */
  cancel(run: RunRecord): Promise<void>;
}

const runsAtOnce = 16;
/** A submission that takes longer waits for room in the queue or for another supervisor, and its next try reads the cancellation. */
const maxAdmissionWaitMs = 20_000;
const maxPollMs = 250;

export class SuccessorCanceller {
  /** The IDs of the runs that have been cancelled, with each run before its successors. */
  readonly cancelled: string[] = [];
  readonly #host: CancellationHost;
  readonly #terms: CancellationTerms;
  readonly #sparedId: string | undefined;
  readonly #visited: Set<string>;

  /** `sparedId` names a run that is left alone, with all of its descendants. */
  constructor(host: CancellationHost, terms: CancellationTerms, sparedId?: string) {
    this.#host = host;
    this.#terms = terms;
    this.#sparedId = sparedId;
    this.#visited = new Set(sparedId === undefined ? [] : [sparedId]);
  }

  /** Cancels those of these runs and their descendants that are selected and unfinished. Every step may be repeated. */
  async cancel(oldestFirst: readonly RunRecord[]): Promise<void> {
    for (let runs = this.#takeNew(oldestFirst); runs.length > 0; ) {
      const cancelled = new Set<RunRecord>();
      // The waiting runs come first and the newest of them first, so that cancelling one run does not let the next one start.
      for (const run of runs.toReversed())
        if (run.state.status === "queued" && (await this.#cancelIfSelected(run))) cancelled.add(run);
      const successors = await mapInBatches(runs, async (run) => {
        if (cancelled.has(run)) return await this.#readSuccessors(await this.#markIfStarted(run), run);
        // The log is written first. After a crash, a run that is still unfinished is found again.
        const log = await this.#markLog(run);
        if (await this.#cancelIfSelected(run)) cancelled.add(run);
        // The timer comes last, so that a refused cancellation has no effect.
        if (!log) await this.#leaveToRegion(run);
        return [...(await this.#readSuccessors(log, run)), ...(await this.#readPassedRun(run))];
      });
      for (const run of runs) if (cancelled.has(run)) this.cancelled.push(run.spec.runId);
      runs = this.#takeNew(successors.flat());
    }
  }

  /** Cancels the selected runs that these events have started or have yet to start. The work of their other listeners is left alone. */
  async cancelListenersOf(events: readonly RunRecord[]): Promise<void> {
    const terms = [...this.#terms, directOnlyTerm];
    const started = await mapInBatches(events, async (event) => {
      const log = await this.#markLog(event, terms);
      if (!log) await this.#leaveToRegion(event, true);
      return await this.#readSuccessors(log, event);
    });
    await this.cancel(started.flat().filter((run) => isSelected(run, terms)));
  }

  #takeNew(runs: readonly RunRecord[]): RunRecord[] {
    return runs.filter(({ spec }) => !this.#visited.has(spec.runId) && this.#visited.add(spec.runId));
  }

  async #cancelIfSelected(run: RunRecord): Promise<boolean> {
    if (!isSelected(run, this.#terms)) return false;
    if (isEnding(run.state.status) && !(await isPausedOrHalted(this.#host.saver, run))) return false;
    await this.#host.cancel(run);
    return true;
  }

  /** A worker may have claimed a waiting run just before its cancellation. */
  async #markIfStarted({ spec }: RunRecord): Promise<ChildLog | undefined> {
    const current = await this.#host.saver.getRun(spec.runId, { omitInput: true });
    if (current?.state.base === undefined) return undefined;
    const log = await this.#markLog(current);
    if (!log) await this.#leaveToRegion(current);
    return log;
  }

  async #leaveToRegion(run: RunRecord, onlyListeners?: true): Promise<void> {
    const { saver, ports } = this.#host;
    const { runId, threadId, createdAtMs } = run.spec;
    const task: CancellationTask = {
      kind: "cancel-successors",
      createdAtMs,
      retries: countRetries(run),
      terms: this.#terms,
      sparedId: this.#sparedId,
      onlyListeners,
    };
    await writeDocument(saver, encodeTimer({ runId, threadId, task, dueMs: ports.clock.wallMs() }, ports.ids));
  }

  /** Returns the run's log, which has the cancellation if a run may still be admitted from it. Returns undefined outside the run's regions. */
  async #markLog(run: RunRecord, terms = this.#terms): Promise<ChildLog | undefined> {
    const { saver, ports } = this.#host;
    const { spec, state } = run;
    if (!(await this.#host.isInRegion(spec.threadId))) return undefined;
    const log = await ChildLog.read(saver, spec, ports);
    // A cancellation does not wait for a write to the log that is in flight.
    const mayWrite = !isEnding(state.status) || (state.status === "cancelled" && state.base !== undefined);
    const retries = countRetries(run);
    const isMarked = log.state.cancellations.get(terms.join())?.retries === retries;
    if ((mayWrite || log.state.counts.unfinished > 0) && !isMarked && !log.state.isClosed)
      await log.append([{ type: "cancellation", terms, retries }]);
    return log;
  }

  /**
   * Waits for the admissions that are under way. A run starts before the log says so, and a quick job could submit its own successor in that
   * time, and so stay ahead for good. The run is therefore looked for under its usual ID too.
   */
  async #readSuccessors(log: ChildLog | undefined, parent: RunRecord): Promise<RunRecord[]> {
    if (!log) return [];
    const { clock, timers } = this.#host.ports;
    const calls = log.state.children.filter(({ start }) => !start.isCancellation);
    const found = new Map<Child, RunRecord>();
    const listAdmitting = () =>
      log.state.isClosed ? [] : calls.filter((call) => call.start.submissionId && !call.end && !found.has(call));
    const lookFor = async (call: Child) => {
      const run = await this.#readStarted(log, log.submittedRunIdOf(call, tenantOf(parent.spec)));
      if (run) found.set(call, run);
    };
    const untilMs = clock.monotonicMs() + maxAdmissionWaitMs;
    for (let pollMs = 1; clock.monotonicMs() < untilMs; pollMs = Math.min(1.25 * pollMs, maxPollMs)) {
      await Promise.all(listAdmitting().slice(0, runsAtOnce).map(lookFor));
      if (listAdmitting().length === 0) break;
      await sleep(timers, Math.floor(pollMs));
      await log.refresh();
    }
    const runs = await mapInBatches(calls, async (call) => found.get(call) ?? (await this.#readRun(log, call)));
    return runs.filter((run) => run !== undefined);
  }

  /** Returns the run that gets the signals which this one has not taken. It may have succeeded just before its cancellation. */
  async #readPassedRun({ spec }: RunRecord): Promise<RunRecord[]> {
    const { saver, ports } = this.#host;
    const run = spec.places?.[0]?.isKey && (await saver.getRun(spec.runId, { omitInput: true }));
    if (!run || !mayPassSignals(run) || !(await this.#host.isInRegion(spec.threadId))) return [];
    const untilMs = ports.clock.monotonicMs() + maxAdmissionWaitMs;
    while ((await readSignalsToPass(saver, run)).length > 0 && ports.clock.monotonicMs() < untilMs)
      await sleep(ports.timers, maxPollMs);
    const passed = await saver.getRun(passedRunIdOf(spec), { omitInput: true });
    return passed ? [passed] : [];
  }

  async #readRun(log: ChildLog, child: Child): Promise<RunRecord | undefined> {
    const { start, end } = child;
    if (start.submissionId && end?.status !== "succeeded") return undefined;
    const runId = start.submissionId
      ? (await log.readPayload<{ readonly __end__: string }>(end!.result)).__end__
      : log.idOf(child);
    return await this.#readStarted(log, runId);
  }

  async #readStarted(log: ChildLog, runId: string): Promise<RunRecord | undefined> {
    const run = await this.#host.saver.getRun(runId, { omitInput: true });
    // A submission may have joined a run that someone else has started.
    return run && starterOf(run) === log.parent.runId ? run : undefined;
  }
}

/** Continues a cancellation that a process outside the run's regions has left to this one. */
export async function finishCancellation(
  host: CancellationHost,
  run: RunRecord,
  task: CancellationTask,
): Promise<void> {
  if (task.createdAtMs !== run.spec.createdAtMs || task.retries !== countRetries(run)) return;
  const canceller = new SuccessorCanceller(host, task.terms, task.sparedId);
  await (task.onlyListeners ? canceller.cancelListenersOf([run]) : canceller.cancel([run]));
}

function countRetries({ state }: RunRecord): number {
  return noteOf(state).reopened?.count ?? 0;
}

/** Returns the ID of the run that has submitted this one, or whose child it is. */
export function starterOf({ spec }: RunRecord): string | undefined {
  return spec.submittedBy ?? spec.parent?.runId;
}

export async function mapInBatches<Item, Result>(
  items: readonly Item[],
  map: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (let start = 0; start < items.length; start += runsAtOnce)
    results.push(...(await Promise.all(items.slice(start, start + runsAtOnce).map(map))));
  return results;
}
