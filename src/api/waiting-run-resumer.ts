/** Continues a compiled graph's waiting runs: for a caller of `invoke` or `stream`, or in the background. */

import { endInterrupts } from "../checkpoint/decode-stored-interrupts.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import { type Ports, sleep } from "../ports.ts";
import { isInfrastructureError } from "../run/errors/transient-store-errors.ts";
import type { EventKind } from "../run/events/run-event.ts";
import type { SignalReceipt } from "../run/request/signal-request.ts";
import { currentGraph, isTerminal, type RunRecord } from "../run/run-record.ts";
import type { BoundRequest, RunHandle, Runner } from "../run/runner-interface.ts";
import type { Timer } from "../run/store/timer-documents.ts";
import type { GraphRef, RunEnd } from "../run/worker-protocol-types.ts";
import { earliestWakeMs } from "../waits/pending-waits.ts";
import { readWaitStatus, type WaitStatus } from "../waits/read-wait-status.ts";
import { type OutgoingSignal, sendSignal } from "../waits/send-signal.ts";
import { TimerScheduler, virtualPollIntervalMs } from "../waits/timer-scheduler.ts";
import { buildWakeRequest } from "../waits/wake-run-request.ts";
import type { InvokeConfig } from "./invoke-config.ts";

export interface WaitingRunResumerOptions {
  readonly graph: GraphRef;
  readonly saver: Saver;
  readonly runner: Runner;
  readonly ports: Ports;
  /** False on a cluster, whose coordinators fire the timers. */
  readonly isInProcess: boolean;
  /** Whether a call of `stream` is open on the thread, and will follow its wait once its reader has caught up. */
  readonly isStreamed: (threadId: string) => boolean;
  /** Throws `ResidencyViolation` if this process may not handle the thread. */
  readonly checkThread: (threadId: string) => Promise<unknown>;
}

/** Timers pause while this many wake runs are executing. */
const maxBackgroundRuns = 64;
/** A waiting caller checks the store less often the longer it has waited, within these bounds. */
const minCheckMs = 100;
const maxCheckMs = 5_000;
/** A waiting caller gets the error after this many checks in a row have failed. The wait itself continues. */
const maxFailedChecks = 20;

export class WaitingRunResumer {
  readonly #options: WaitingRunResumerOptions;
  /** The waiting runs that a caller is following, each with a function that makes the caller check now. */
  readonly #followed: Map<string, () => void> = new Map();
  /** The waiting runs whose wake runs are executing for a timer or signal. */
  readonly #waking: Map<string, Promise<void>> = new Map();
  #scheduler: TimerScheduler | undefined;
  #wakesAllVersions = false;
  /** The latest time limit among the waits that began in this process. */
  #lastWakeMs = 0;

  constructor(options: WaitingRunResumerOptions) {
    this.#options = options;
  }

  /** Implements `CompiledGraph.startTimers`. */
  async startTimers(): Promise<void> {
    await this.#options.saver.setup();
    void this.stopTimers();
    this.#wakesAllVersions = true;
    this.#pollTimers(true);
  }

  /** Implements `CompiledGraph.stopTimers`. */
  async stopTimers(): Promise<void> {
    const scheduler = this.#scheduler;
    this.#scheduler = undefined;
    this.#wakesAllVersions = false;
    await scheduler?.close();
  }

  /** Makes sure that the timers which a run has just set will fire. */
  onTimersSet(end?: RunEnd): void {
    if (end) this.#noteWaits(end);
    if (this.#options.isInProcess) this.#pollTimers(false);
  }

  /** Implements `CompiledGraph.signal`. */
  async signal(signal: OutgoingSignal): Promise<SignalReceipt> {
    const { saver, ports } = this.#options;
    const { duplicate, runId } = await sendSignal(saver, signal, ports);
    if (runId === undefined) return { duplicate };
    // The signal is durable, and its timer fires again if this fails.
    await this.#fire({ runId, threadId: signal.threadId }, true).catch(() => undefined);
    this.onTimersSet();
    return { duplicate };
  }

  /**
   * Waits until the run is due, then starts or joins its wake run. Returns undefined if the run is not waiting.
   *
   * @throws `Cancelled` if another run takes over the thread, or the thread is deleted.
   */
  async follow(runId: string, config: InvokeConfig, events: readonly EventKind[]): Promise<RunHandle | undefined> {
    const { clock, timers } = this.#options.ports;
    const startedMs = clock.monotonicMs();
    try {
      for (let wasWaiting = false, failures = 0; ; ) {
        const check = new AbortController();
        this.#followed.set(runId, () => check.abort());
        let status: RunHandle | WaitStatus = { kind: "undecided" };
        try {
          status = await this.#tryWake(runId, config, events);
          failures = 0;
        } catch (thrown) {
          if (!isTransient(thrown) || ++failures >= maxFailedChecks) throw thrown;
        }
        if (!("kind" in status)) return status;
        if (status.kind === "none" && wasWaiting) throw takenOverError(runId);
        if (status.kind === "none" || config.control?.stopsHere()) return undefined;
        wasWaiting ||= status.kind === "waiting";
        const delayMs = Math.min(
          timers.virtual ? virtualPollIntervalMs : maxCheckMs,
          minCheckMs + (clock.monotonicMs() - startedMs) / 10,
          "waits" in status ? Math.max(0, earliestWakeMs(status.waits) - clock.wallMs()) : Number.POSITIVE_INFINITY,
        );
        const abort = config.signal?.aborted === false ? [config.signal] : [];
        await sleep(timers, Math.ceil(delayMs), AbortSignal.any([check.signal, ...abort])).catch(() => undefined);
      }
    } finally {
      this.#followed.delete(runId);
    }
  }

  /** Returns the wake run if the wait is over, and otherwise the wait's status. */
  async #tryWake(runId: string, config: InvokeConfig, events: readonly EventKind[]): Promise<RunHandle | WaitStatus> {
    const { saver, ports, runner } = this.#options;
    const { signal, control } = config;
    const run = await saver.getRun(runId);
    if (!run) return { kind: "none" };
    const status = await readWaitStatus(saver, run, ports);
    const request = this.#wakeRequest(run, status, signal?.aborted);
    return request ? await runner.start({ ...request, events, earlyUpdates: true }, signal, control) : status;
  }

  /** Returns the request that starts or joins the wake run, or undefined if it is not time yet. */
  #wakeRequest(run: RunRecord, status: WaitStatus, cancel = false): BoundRequest | undefined {
    const { graph } = this.#options;
    if (status.kind === "woken") return { ...buildWakeRequest(run), graph, input: status.wakeRun.spec.input };
    if (cancel && "waits" in status) return { ...buildWakeRequest(run, true), graph };
    return status.kind === "due" ? { ...buildWakeRequest(run), graph } : undefined;
  }

  #noteWaits(end: RunEnd): void {
    for (const { wait } of endInterrupts(end)) this.#lastWakeMs = Math.max(this.#lastWakeMs, wait?.untilMs ?? 0);
  }

  #pollTimers(keepAlive: boolean): void {
    const { saver, ports, checkThread } = this.#options;
    const fire = async (timer: Timer) => {
      while (this.#waking.size >= maxBackgroundRuns) await Promise.race(this.#waking.values());
      return await this.#fire(timer, this.#wakesAllVersions);
    };
    // A scheduler that started automatically also stops automatically, so that a discarded graph does not poll forever.
    const onIdle = (untilMs: number) => {
      if (!keepAlive && this.#waking.size === 0 && untilMs > this.#lastWakeMs) void this.stopTimers();
    };
    const isInRegion = (threadId: string) => checkThread(threadId).then(() => true);
    this.#scheduler ??= new TimerScheduler({ saver, ports, keepAlive, isInRegion, fire, onIdle });
    this.#scheduler.pollNow();
  }

  /** Keeps the timer until the wake run has finished, because no coordinator would recover that run after a crash. */
  async #fire({ runId, threadId, cancel }: Timer, anyVersion: boolean): Promise<boolean> {
    const { saver, ports, graph, isStreamed } = this.#options;
    const run = await saver.getRun(runId);
    if (run?.spec.threadId !== threadId) return true;
    // Unnamed graphs on one store share a name, so by default the version must match too.
    const { name, version } = currentGraph(run);
    if (name !== graph.name || (version !== graph.version && !anyVersion)) return false;
    const status = await readWaitStatus(saver, run, ports);
    if (status.kind === "woken" && isTerminal(status.wakeRun.state.status)) return true;
    const request = this.#wakeRequest(run, status, cancel);
    if (!request) return status.kind !== "undecided";
    const notifyCaller = this.#followed.get(runId);
    if (cancel || !(notifyCaller || isStreamed(threadId))) await this.#startInBackground(runId, request);
    notifyCaller?.();
    return false;
  }

  async #startInBackground(runId: string, request: BoundRequest): Promise<void> {
    if (this.#waking.has(runId)) return;
    const starting = this.#options.runner.start(request);
    this.#waking.set(runId, this.#watchWakeRun(runId, starting));
    await starting;
  }

  /** Logs a failure, since no caller is there to see it. */
  async #watchWakeRun(runId: string, starting: Promise<RunHandle>): Promise<void> {
    const warn = (code: string) =>
      this.#options.ports.logger.log("warn", "A wake run did not succeed", { runId, code });
    try {
      const end = await (await starting).end;
      this.#noteWaits(end);
      if (end.error) warn(end.error.code);
    } catch (thrown) {
      warn(AgentmaticError.from(thrown).code);
    }
    this.#waking.delete(runId);
    this.#scheduler?.pollNow();
  }
}

/** `AlreadyExists` means that a cancellation raced a wake-up, and `ResourceExhausted` that the queue is full. */
function isTransient(thrown: unknown): boolean {
  return isInfrastructureError(thrown) || AgentmaticError.is(thrown, "AlreadyExists", "ResourceExhausted");
}

function takenOverError(runId: string): AgentmaticError {
  const text = `Run ${runId} is no longer waiting: another run took over its thread, or the thread was deleted.`;
  return new AgentmaticError("Cancelled", text, { details: { runId } });
}
