/** The oracle of the job simulation: one run for each submission. It knows what callers asked for and what tasks did, and no records. */
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import type { RunView } from "../../../../src/run/api/runs-api.ts";
import type { RunStatus } from "../../../../src/run/run-record.ts";
import type { InvariantChecker, Simulator } from "../simulated-cluster.ts";
import { checkTurns } from "./check-turns.ts";
import type { Job } from "./generate-jobs.ts";
import {
  attachedAncestors,
  debounceMs,
  hasCleanup,
  isErased,
  limits,
  type ModelRun,
  precedes,
  sharesKey,
} from "./model-run.ts";

export const ttlMs = 45_000;

type Claim = Pick<NodeContext, "threadId" | "epoch">;

interface Execution extends Claim {
  readonly id: string;
  readonly job: Job;
}

export class JobModel {
  readonly runs: Map<string, ModelRun> = new Map();
  /** The runs that the first version has taken past the point where the second adds a task. */
  readonly runIdsPastAudit: Set<string> = new Set();
  /** A failover may have lost finished work of the runs that were sent before this time, so they only have to end as planned. */
  lossyUntilMs = 0;
  readonly #sim: Simulator;
  readonly #checker: () => InvariantChecker;
  readonly #executing: Set<Execution> = new Set();

  constructor(sim: Simulator, checker: () => InvariantChecker) {
    this.#sim = sim;
    this.#checker = checker;
  }

  add(job: Job, fields: Partial<ModelRun> = {}): ModelRun {
    if (!this.runs.has(job.id))
      this.runs.set(job.id, {
        job,
        sentMs: this.#sim.nowMs,
        results: new Map(),
        spans: [],
        ...fields,
      });
    return this.runs.get(job.id)!;
  }

  /** The jobs are those of parallel calls, in the order of the calls. */
  addNested(parent: Job, jobs: readonly Job[], call: "child" | "submit"): Job[] {
    const fields = { parent: this.runs.get(parent.id)!, isAttached: call === "child" };
    let before: ModelRun | undefined;
    for (const job of jobs) before = this.add(job, { ...fields, calledAfter: before });
    return [...jobs];
  }

  accept(job: Job, runId: string): void {
    const run = this.#identify(job, runId);
    run.acceptedMs ??= this.#sim.nowMs;
  }

  /** Takes a submission that has no run, because its key was busy. `joinedId` is the run that its caller got instead. */
  turnAway(job: Job, joinedId?: string): void {
    const run = this.runs.get(job.id)!;
    const others = [...this.runs.values()].filter((other) => sharesKey(run, other));
    const isBusy = others.some(({ job: { id } }) => id === joinedId) || (joinedId === undefined && others.length > 0);
    if (!isBusy) this.#report(run, `found its key busy with ${joinedId ?? "no run"}`);
    if (run.spans.length > 0) this.#report(run, "has executed although its caller was turned away");
    run.isTurnedAway = true;
    // A failover may have lost an earlier admission that had begun to execute. No row may be left of it.
    run.runId = undefined;
  }

  /** Call this before the request for the retry of a failed run. */
  beginRetry(run: ModelRun): void {
    run.retry = {};
    run.results.delete("cleanup");
    run.endStatus = undefined;
    run.cleanupMs = undefined;
  }

  startTask(job: Job, name: string, { runId, threadId, epoch }: NodeContext): Execution {
    const { nowMs } = this.#sim;
    const run = this.runs.get(job.id)!;
    if (!run.isTurnedAway) this.#identify(job, runId);
    const execution = { id: this.#sim.id(), job, threadId, epoch };
    this.#sim.note(`${job.id} starts ${name} in epoch ${epoch}`);
    if (this.#isLossy(run)) return execution;
    if (epoch >= (run.results.get(name)?.epoch ?? Number.POSITIVE_INFINITY))
      this.#report(run, `repeated its finished task ${name}`);
    // A frozen worker may start a task before it learns that it has lost the run.
    if (!this.#holdsClaim(execution)) return execution;
    if (run.endStatus || run.isTurnedAway)
      this.#report(run, `started ${name} after it was ${run.endStatus ?? "turned away"}`);
    for (const ancestor of attachedAncestors(run)) {
      if (ancestor.cleanupMs !== undefined)
        this.#report(run, `started ${name} after the cleanup of ${ancestor.job.id}`);
      for (const span of ancestor.spans.slice(-1)) span.lastMs = nowMs;
    }
    if (name === "cleanup") {
      run.cleanupMs = nowMs;
      // A round that waits for its permit is cleaned up without it.
      if (run.spans.at(-1)?.key === job.key) run.spans.at(-1)!.lastMs = nowMs;
      return execution;
    }
    if (run.cleanupMs !== undefined) this.#report(run, `started ${name} after its cleanup`);
    this.#extendSpan(run, job);
    this.#executing.add(execution);
    const throttled = [...this.#executing].filter((other) => other.job.kind === "throttled" && this.#holdsClaim(other));
    if (throttled.length > limits.throttled) this.#report(run, `executes beside ${throttled[0]!.job.id}`);
    return execution;
  }

  #extendSpan(run: ModelRun, { key, kind }: Job): void {
    const { nowMs } = this.#sim;
    const [span, isRetry] = [run.spans.at(-1), run.retry !== undefined];
    const delayMs = run.delayMs ?? (kind === "debounced" ? debounceMs : 0);
    // A burst ends after ten periods, whenever its last run came.
    const earlier = [...this.runs.values()].filter(
      (other) => sharesKey(run, other) && other.sentMs <= nowMs - 10 * debounceMs,
    );
    if (nowMs < run.sentMs + delayMs - 1 && !(kind === "debounced" && earlier.length > 0))
      this.#report(run, "started early");
    if (span?.key === key && span.isRetry === isRetry) span.lastMs = nowMs;
    else run.spans.push({ run, key, isRetry, firstMs: nowMs, lastMs: nowMs });
  }

  endTask(execution: Execution): void {
    this.#executing.delete(execution);
  }

  receiveResult(job: Job, name: string, id: string, { epoch }: Claim): void {
    const run = this.runs.get(job.id)!;
    const first = run.results.get(name);
    if (!first) run.results.set(name, { id, epoch });
    else if (first.id !== id && !this.#isLossy(run)) this.#report(run, `received two results of ${name}`);
  }

  /** Takes a run's present status, or undefined if the store does not have it. */
  observe(run: ModelRun, status: RunStatus | undefined): void {
    if (status === undefined) this.#observeMissing(run);
    else if (run.endStatus) {
      if (status !== run.endStatus && !isErased(run)) this.#report(run, `was ${run.endStatus} and became ${status}`);
    } else if (!["queued", "running", "interrupted"].includes(status)) {
      run.endStatus = status;
      if (!isErased(run)) this.#checkEnd(run, status);
    }
  }

  get unfinished(): ModelRun[] {
    return [...this.runs.values()].filter((run) => run.runId !== undefined && !run.endStatus && !run.isGone);
  }

  /** Checks the whole history, and the rows that the runs API lists at its end. */
  checkHistory(rows: readonly RunView[]): void {
    const runs = [...this.runs.values()];
    checkTurns(runs, (run, text) => this.#report(run, text));
    for (const run of runs) {
      if (run.runId === undefined || run.isGone) continue;
      const statuses = rows.filter(({ runId }) => runId === run.runId).map(({ status }) => status);
      if (isErased(run)) this.#report(run, "survived its erasure");
      else if (!run.endStatus) this.#report(run, `never ended, and is listed as [${statuses}]`);
      else if (statuses.join() !== run.endStatus) this.#report(run, `is ${run.endStatus}, but listed as [${statuses}]`);
    }
    for (const { runId } of rows)
      if (!runs.some((run) => run.runId === runId))
        this.#sim.reportProblem(`row ${runId} is of no accepted submission`);
  }

  #observeMissing(run: ModelRun): void {
    run.isGone = true;
    if (isErased(run) || (run.parent && this.#isLossy(run))) return;
    const idleMs = this.#sim.nowMs - Math.max(run.sentMs, run.spans.at(-1)?.lastMs ?? 0);
    if (!run.endStatus) this.#report(run, "was lost before it ended");
    // A child expires with its parent.
    else if (idleMs < ttlMs && !run.isAttached && !run.job.steps.includes("child"))
      this.#report(run, `expired after ${Math.round(idleMs)} ms`);
  }

  #checkEnd(run: ModelRun, status: RunStatus): void {
    const { job, results, spans } = run;
    // A failover that loses a child's thread fails its parent.
    if (this.#isLossy(run) && status !== "succeeded" && (run.isAttached || job.steps.includes("child"))) return;
    const planned = job.steps.includes("fail") && !run.retry ? "failed" : "succeeded";
    if (status === "cancelled" ? !this.#mayBeCancelled(run) : status !== planned)
      this.#report(run, `ended as ${status}`);
    if (status === "succeeded" && !results.has("end")) this.#report(run, "succeeded without its last task");
    if (status === "succeeded" && run.cleanupMs !== undefined) this.#report(run, "succeeded after its cleanup");
    if (status !== "succeeded" && spans.length > 0 && hasCleanup(job.kind) && !results.has("cleanup"))
      this.#report(run, `is ${status} without a cleanup`);
  }

  #mayBeCancelled(run: ModelRun): boolean {
    const { job, parent } = run;
    if (run.isCancelRequested) return true;
    if (run.isAttached) return this.#mayBeCancelled(parent!);
    const isReplaceable = job.kind === "replacing" || (job.kind === "debounced" && run.spans.length === 0);
    const mayFollow = (other: ModelRun) => !precedes(other, run) || this.#isLossy(other);
    return isReplaceable && [...this.runs.values()].some((other) => sharesKey(run, other) && mayFollow(other));
  }

  #identify(job: Job, runId: string): ModelRun {
    const run = this.runs.get(job.id)!;
    if (run.runId !== undefined && run.runId !== runId && !this.#isLossy(run))
      this.#report(run, `has two IDs, ${run.runId} and ${runId}`);
    run.runId = runId;
    return run;
  }

  #isLossy(run: ModelRun): boolean {
    return run.parent ? this.#isLossy(run.parent) : run.sentMs < this.lossyUntilMs;
  }

  #holdsClaim({ threadId, epoch }: Claim): boolean {
    return this.#checker().holdsClaim(threadId, epoch);
  }

  #report({ job }: ModelRun, text: string): void {
    this.#sim.reportProblem(`${job.id} (${job.kind} ${job.key}: ${job.steps}) ${text}`);
  }
}
