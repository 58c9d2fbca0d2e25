/** Wakes, signals, cancels and describes the runs that are in a durable wait. */
import { endInterrupts } from "../checkpoint/decode-stored-interrupts.ts";
import type { CoordinatorCore } from "../coordinator/coordinator-core.ts";
import { AgentmaticError } from "../errors.ts";
import type { RunView, RunWait } from "../run/api/runs-api.ts";
import { checkId } from "../run/ids.ts";
import { checkContext } from "../run/request/field-validators.ts";
import { normalizeRunContext } from "../run/request/normalize-run-context.ts";
import type { SignalReceipt, SignalRequest } from "../run/request/signal-request.ts";
import type { RunRecord } from "../run/run-record.ts";
import { writeDocument } from "../run/store/collections.ts";
import { encodeTimer, type Timer } from "../run/store/timer-documents.ts";
import { earliestWakeMs, type WaitInterrupt } from "../waits/pending-waits.ts";
import { readWaitStatus } from "../waits/read-wait-status.ts";
import { sendSignal } from "../waits/send-signal.ts";
import { TimerScheduler } from "../waits/timer-scheduler.ts";
import { buildWakeRequest, wakeRunId } from "../waits/wake-run-request.ts";
import type { CallerRule } from "./bind-caller-residency-rule.ts";
import { resolveGraphVersion } from "./operations/resolve-graph-version.ts";
import { WaitingRunWebhooks } from "./webhooks/waiting-run-webhooks.ts";

export class WaitingRuns {
  readonly #coordinator: CoordinatorCore;
  readonly #scheduler: TimerScheduler;
  readonly #webhooks: WaitingRunWebhooks;

  constructor(coordinator: CoordinatorCore) {
    const { saver, ports } = coordinator;
    this.#coordinator = coordinator;
    this.#webhooks = new WaitingRunWebhooks(saver, ports);
    this.#scheduler = new TimerScheduler({
      saver,
      ports,
      keepAlive: false,
      isInRegion: (threadId) => this.#isInRegion(threadId),
      fire: (timer) => this.#fire(timer),
    });
    coordinator.onInterrupted((end) => {
      if (endInterrupts(end).some(({ wait }) => wait)) this.#scheduler.pollNow();
    });
  }

  /** Starts firing all stored timers, including those of other coordinators' runs. */
  start(): void {
    this.#scheduler.start();
  }

  close(): Promise<void> {
    return this.#scheduler.close();
  }

  async signal(request: SignalRequest, callerRule: CallerRule): Promise<SignalReceipt> {
    const { saver, ports, enforcer } = this.#coordinator;
    const { threadId, name, payload, idempotencyKey } = request;
    const context = normalizeRunContext(request.context ?? {});
    checkId("threadId", threadId);
    checkContext(context);
    await this.#coordinator.connect();
    // The payload becomes part of the thread, so the caller's rule narrows the thread's as it would for a run.
    await enforcer.checkThread(
      threadId,
      callerRule ? enforcer.resolveRule(context.residency, callerRule) : context.residency,
    );
    const { duplicate, runId } = await sendSignal(
      saver,
      { threadId, name, payload, options: { idempotencyKey } },
      ports,
    );
    if (runId !== undefined) this.#scheduler.pollNow();
    return { duplicate };
  }

  /** Cancels the wait or wake run that continues this run, if there is one. Returns the last run of that chain. */
  async cancel(run: RunRecord): Promise<RunRecord> {
    if (run.state.status !== "interrupted" || !(await this.#cancelWait(run))) return run;
    const nextRunId = wakeRunId(run.spec.runId);
    await this.#coordinator.cancel(nextRunId);
    const wakeRun = await this.#coordinator.get(nextRunId);
    return wakeRun ? await this.cancel(wakeRun) : run;
  }

  /** Returns whether the run now has a wake run. */
  async #cancelWait(run: RunRecord): Promise<boolean> {
    const { saver, ports } = this.#coordinator;
    const { runId, threadId } = run.spec;
    if (await this.#isInRegion(threadId)) {
      const { kind } = await readWaitStatus(saver, run, ports);
      if (kind === "none") return false;
      if (kind !== "undecided") {
        if (kind !== "woken") await this.#startWakeRun(run, true);
        await this.#webhooks.passOn(run.spec);
        return true;
      }
    } else if ((await saver.getRun(wakeRunId(runId)))?.spec.threadId === threadId) return true;
    // This process may not read the checkpoint, or an answer is being validated. A timer completes the cancellation.
    await writeDocument(saver, encodeTimer({ dueMs: ports.clock.wallMs(), runId, threadId, cancel: true }, ports.ids));
    return false;
  }

  /** Says what an interrupted run is waiting for, or which run continued it. */
  async describe(run: RunRecord): Promise<Pick<RunView, "waiting" | "nextRunId">> {
    const { saver, ports } = this.#coordinator;
    if (!(await this.#isInRegion(run.spec.threadId))) return {};
    const status = await readWaitStatus(saver, run, ports);
    if (status.kind === "woken") return { nextRunId: status.wakeRun.spec.runId };
    return "waits" in status ? { waiting: describeWaits(status.waits) } : {};
  }

  /** Arranges for the run's wake run, if it gets one, to be reported to the same URL. */
  async carryWebhook(runId: string, url: string): Promise<void> {
    const { saver, ports } = this.#coordinator;
    const run = await saver.getRun(runId);
    if (!run || (await readWaitStatus(saver, run, ports)).kind === "none") return;
    await this.#webhooks.hold(run.spec, url);
    if ((await readWaitStatus(saver, run, ports)).kind === "woken") await this.#webhooks.passOn(run.spec);
  }

  /** Unlike `checkThread`, this does not count as a residency violation in the metrics. */
  async #isInRegion(threadId: string): Promise<boolean> {
    const { enforcer } = this.#coordinator;
    return enforcer.isInside(await enforcer.threadRule(threadId));
  }

  async #fire({ runId, threadId, cancel }: Timer): Promise<boolean> {
    const { saver, ports } = this.#coordinator;
    const run = await saver.getRun(runId);
    // The thread is a copy, or it was deleted and the run's ID has been reused.
    if (run && run.spec.threadId !== threadId) return true;
    const kind = run ? (await readWaitStatus(saver, run, ports)).kind : "none";
    if (kind === "undecided") return false;
    if (!run || kind === "none") await this.#webhooks.discard(runId);
    else if (cancel) await this.cancel(run);
    else if (kind !== "waiting") {
      if (kind === "due") await this.#startWakeRun(run);
      await this.#webhooks.passOn(run.spec);
    }
    return true;
  }

  async #startWakeRun(run: RunRecord, cancel?: boolean): Promise<void> {
    const coordinator = this.#coordinator;
    const request = buildWakeRequest(run, cancel);
    await coordinator.connect();
    const graph = await resolveGraphVersion(coordinator, request.graph.name, request.threadId, request.graph.version);
    try {
      const { end } = await coordinator.start({ ...request, graph });
      end.catch(() => undefined);
    } catch (thrown) {
      // A wake-up and a cancellation share an ID, and the first to be admitted wins.
      const winner = AgentmaticError.is(thrown, "AlreadyExists") ? await coordinator.get(request.runId!) : undefined;
      if (winner?.spec.threadId !== request.threadId) throw thrown;
    }
  }
}

/** Describes the wait that runs out first. */
function describeWaits(waits: readonly WaitInterrupt[]): RunWait {
  const earliestMs = earliestWakeMs(waits);
  const { wait, node } = waits.find((candidate) => candidate.wait.untilMs === earliestMs) ?? waits[0]!;
  const { kind, signal, untilMs } = wait;
  const activity = { sleep: "sleeps", signal: `waits for signal "${signal}"`, deadline: "waits for an answer" }[kind];
  const until = untilMs === undefined ? "" : ` until ${new Date(untilMs).toISOString()}`;
  const others = waits.length > 1 ? ` (first of ${waits.length} waits)` : "";
  const message = `Node "${node}" ${activity}${until}${others}.`;
  return { reason: kind, message, ...(untilMs === undefined ? {} : { untilMs }) };
}
