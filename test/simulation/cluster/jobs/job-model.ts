/** The oracle of the job simulation: one run for each submission. It knows what callers asked for and what tasks did, and no records. */
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import type { RunView } from "../../../../src/run/api/runs-api.ts";
import type { RunStatus } from "../../../../src/run/run-record.ts";
import type { InvariantChecker, Simulator } from "../simulated-cluster.ts";
import type { Job, Kind } from "./generate-jobs.ts";

export const limits = { limited: 2, throttled: 1, ordered: 2, child: 2 } as const;
export const ttlMs = 45_000;
const keyedKinds: readonly Kind[] = ["ordered", "replacing", "debounced", "independent"];

type Claim = Pick<NodeContext, "threadId" | "epoch">;

interface Execution extends Claim {
  readonly id: string;
  readonly job: Job;
}

export interface ModelRun {
  readonly job: Job;
  readonly parent: ModelRun | undefined;
  readonly sentMs: number;
  /** The stored result of each finished task, and the epoch in which the workflow first received it. */
  readonly results: Map<string, { readonly id: string; readonly epoch: number }>;
  runId?: string;
  acceptedMs?: number;
  /** When its first and its latest task started. The cleanup does not count. */
  span?: { readonly firstMs: number; readonly lastMs: number };
  cleanupMs?: number;
  isCancelRequested?: true;
  isErased?: true;
  endStatus?: RunStatus;
  isGone?: true;
}

export class JobModel {
  readonly runs: Map<string, ModelRun> = new Map();
  readonly #sim: Simulator;
  readonly #checker: () => InvariantChecker;
  readonly #executing: Set<Execution> = new Set();

  constructor(sim: Simulator, checker: () => InvariantChecker) {
    this.#sim = sim;
    this.#checker = checker;
  }

  add(job: Job, parent?: ModelRun): ModelRun {
    return (
      this.runs.get(job.id) ??
      this.runs.set(job.id, { job, parent, sentMs: this.#sim.nowMs, results: new Map() }).get(job.id)!
    );
  }

  addNested(parent: Job, job: Job): Job {
    return this.add(job, this.runs.get(parent.id)).job;
  }

  accept(job: Job, runId: string): void {
    const run = this.#identify(job, runId);
    run.acceptedMs ??= this.#sim.nowMs;
  }

  startTask(job: Job, name: string, { runId, threadId, epoch }: NodeContext): Execution {
    const { nowMs } = this.#sim;
    const run = this.#identify(job, runId);
    const execution = { id: this.#sim.id(), job, threadId, epoch };
    this.#sim.note(`${job.id} starts ${name} in epoch ${epoch}`);
    if (epoch >= (run.results.get(name)?.epoch ?? Number.POSITIVE_INFINITY))
      this.#report(run, `repeated its finished task ${name}`);
    // A frozen worker may start a task before it learns that it has lost the run.
    if (!this.#holdsClaim(execution)) return execution;
    if (run.endStatus) this.#report(run, `started ${name} after it was ${run.endStatus}`);
    if (name === "cleanup") {
      run.cleanupMs = nowMs;
      return execution;
    }
    if (run.cleanupMs !== undefined) this.#report(run, `started ${name} after its cleanup`);
    run.span = { firstMs: run.span?.firstMs ?? nowMs, lastMs: nowMs };
    this.#executing.add(execution);
    const throttled = [...this.#executing].filter((other) => other.job.kind === "throttled" && this.#holdsClaim(other));
    if (throttled.length > limits.throttled) this.#report(run, `executes beside ${throttled[0]!.job.id}`);
    return execution;
  }

  endTask(execution: Execution): void {
    this.#executing.delete(execution);
  }

  receiveResult(job: Job, name: string, id: string, { epoch }: Claim): void {
    const run = this.runs.get(job.id)!;
    const first = run.results.get(name);
    if (!first) run.results.set(name, { id, epoch });
    else if (first.id !== id) this.#report(run, `received two results of ${name}`);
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
    for (const run of runs) {
      this.#checkLimit(run, runs);
      if (keyedKinds.includes(run.job.kind)) this.#checkKey(run, runs);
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
    if (isErased(run)) return;
    const idleMs = this.#sim.nowMs - Math.max(run.sentMs, run.span?.lastMs ?? 0, run.cleanupMs ?? 0);
    if (!run.endStatus) this.#report(run, "was lost before it ended");
    // A child expires with its parent.
    else if (idleMs < ttlMs && run.job.kind !== "child") this.#report(run, `expired after ${Math.round(idleMs)} ms`);
  }

  #checkEnd(run: ModelRun, status: RunStatus): void {
    const { job, results, span } = run;
    const planned = job.steps.includes("fail") ? "failed" : "succeeded";
    if (status === "cancelled" ? !this.#mayBeCancelled(run) : status !== planned)
      this.#report(run, `ended as ${status}`);
    if (status === "succeeded" && !results.has("end")) this.#report(run, "succeeded without its last task");
    if (status === "succeeded" && run.cleanupMs !== undefined) this.#report(run, "succeeded after its cleanup");
    if (status !== "succeeded" && span && !results.has("cleanup")) this.#report(run, `is ${status} without a cleanup`);
  }

  #mayBeCancelled(run: ModelRun): boolean {
    const { job, parent } = run;
    if (run.isCancelRequested) return true;
    if (job.kind === "child") return this.#mayBeCancelled(parent!);
    const isReplaceable = job.kind === "replacing" || (job.kind === "debounced" && !run.span);
    return isReplaceable && [...this.runs.values()].some((other) => sharesKey(run, other) && !precedes(other, run));
  }

  #checkLimit(run: ModelRun, runs: readonly ModelRun[]): void {
    const { job, span } = run;
    if (!span || (job.kind !== "limited" && job.kind !== "ordered" && job.kind !== "child")) return;
    const holders = runs
      .filter((other) => other.job.kind === job.kind && (job.kind !== "limited" || other.job.key === job.key))
      .filter((other) => other.span && other.span.firstMs <= span.firstMs && span.firstMs <= other.span.lastMs);
    if (holders.length > limits[job.kind]) this.#report(run, `exceeded its limit: ${holders.map(({ job }) => job.id)}`);
  }

  #checkKey(run: ModelRun, runs: readonly ModelRun[]): void {
    for (const earlier of runs) {
      if (!sharesKey(run, earlier) || !run.span || !earlier.span || earlier.span.firstMs > run.span.firstMs) continue;
      if (precedes(run, earlier)) this.#report(run, `was overtaken by ${earlier.job.id}`);
      if ((earlier.cleanupMs ?? earlier.span.lastMs) > run.span.firstMs)
        this.#report(run, `began before ${earlier.job.id} had ended`);
    }
  }

  #identify(job: Job, runId: string): ModelRun {
    const run = this.runs.get(job.id)!;
    run.runId ??= runId;
    if (run.runId !== runId) this.#report(run, `has two IDs, ${run.runId} and ${runId}`);
    return run;
  }

  #holdsClaim({ threadId, epoch }: Claim): boolean {
    return this.#checker().holdsClaim(threadId, epoch);
  }

  #report({ job }: ModelRun, text: string): void {
    this.#sim.reportProblem(`${job.id} (${job.kind} ${job.key}: ${job.steps}) ${text}`);
  }
}

export function isErased(run: ModelRun): boolean {
  return (run.parent ?? run).isErased === true;
}

function sharesKey(a: ModelRun, b: ModelRun): boolean {
  return a !== b && a.job.kind === b.job.kind && a.job.key === b.job.key;
}

/** Submissions that overlap in time have no order. */
function precedes(a: ModelRun, b: ModelRun): boolean {
  return a.acceptedMs !== undefined && a.acceptedMs < b.sentMs;
}
