/** Plays the callers and the operator of a chaotic cluster that runs jobs, and tells the model what they do and see. */
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import type { RunsApi, RunView } from "../../../../src/run/api/runs-api.ts";
import { isHaltedRun } from "../../../../src/run/errors/halting-refusals.ts";
import { dueTimeOf } from "../../../../src/run/store/timer-documents.ts";
import { threadState } from "../../../../src/server/runs-service/response-views.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { erase, RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { generator } from "../../../support/seed.ts";
import { ChaoticCluster } from "../chaotic-cluster.ts";
import { checkAtRandomMoments } from "../check-at-random-moments.ts";
import { type SimCluster, SimProcess, Simulator } from "../simulated-cluster.ts";
import { StoreFailovers } from "../store-failovers.ts";
import { erasedUser, generateSubmissions, type Job, type Submission } from "./generate-jobs.ts";
import { JobModel, ttlMs } from "./job-model.ts";
import { defineWorkflows, readOnly, signalName } from "./job-workflows.ts";
import { isErased, type ModelRun } from "./model-run.ts";

type Api = Required<RunsApi>;

export interface JobSimulationOptions {
  /** May give the cluster another store than its memory one. */
  readonly replaceStore?: (world: SimCluster) => void;
  /** Lets the store lose its latest writes again and again, during the first three bursts of submissions. */
  readonly hasFailovers?: boolean;
}

const pollMs = 2_000;
const giveUpMs = 900_000;
const failoversMs = 17_000;
/** A request that has timed out can still take effect this much later, in a process that was frozen. */
const lateRequestMs = 15_000;
/** A caller gives up on a busy key after this time, by when no process is frozen any more. */
const maxBusyKeyMs = 120_000;
/** Long enough for a reminder to become due and be read. */
const reminderMs = 40_000;

export class JobSimulation {
  readonly sim: Simulator;
  readonly model: JobModel;
  readonly cluster: ChaoticCluster;
  readonly failovers: StoreFailovers | undefined;
  /** Has no faults and no latency, so the model sees each status as it is. */
  readonly #store: Saver;
  readonly #operator: SimProcess;
  readonly #answers: Set<string> = new Set();
  /** The latest version of the workflows, for the deploy check. */
  #checkedPlans: readonly Plan[];

  constructor(seed: number, { replaceStore, hasFailovers }: JobSimulationOptions = {}) {
    this.sim = new Simulator(generator(seed));
    this.model = new JobModel(this.sim, () => this.cluster.world.checker);
    const graphs = defineWorkflows(this.model, 1);
    // One coordinator lacks the code, so workers have to name the lines of its runs.
    this.cluster = new ChaoticCluster(this.sim, { graphs, slots: 3, queue: { max: 4 }, withCode: ["c0"] });
    replaceStore?.(this.cluster.world);
    this.#store = this.cluster.world.open();
    this.#operator = new SimProcess(this.sim, "operator");
    this.#checkedPlans = defineWorkflows(readOnly(this.model), 1);
    // The task that the second version adds is rightly reported for a run that has passed it under the first.
    const isExpected = (cause: string, runId: string) =>
      cause === 'new task "audit"' && this.model.runIdsPastAudit.has(runId);
    checkAtRandomMoments(this.cluster.world, () => this.#checkedPlans, seed, { meanPauseMs: 5_000, isExpected });
    if (!hasFailovers) return;
    const { checker } = this.cluster.world;
    const { onStoreCall } = checker;
    this.failovers = new StoreFailovers(this.cluster.world, failoversMs, seed % 2 === 0);
    this.model.lossyUntilMs = failoversMs + 2_000;
    // The model still needs to know the claims.
    checker.onStoreCall = (...call) =>
      void (this.sim.nowMs > this.model.lossyUntilMs && onStoreCall.apply(checker, call));
  }

  /** Returns the violations that the model and the protocol's checker have found. */
  async run(submissionCount: number): Promise<readonly string[]> {
    let isOver = false;
    const played = this.#play(generateSubmissions(this.sim, submissionCount)).finally(() => {
      isOver = true;
    });
    if (await this.sim.run(() => isOver, 2 * giveUpMs)) await played;
    else this.sim.reportProblem("the runs API did not list the runs");
    return this.sim.problems;
  }

  async #play(submissions: readonly Submission[]): Promise<void> {
    const { sim, cluster, model } = this;
    const [saver, ports] = [cluster.world.saver(this.#operator), this.#operator.ports];
    const expiries = [RunExpiry, ThreadExpiry].map((Expiry) => new Expiry(saver, { ttlMs, everyMs: 10_000, ports }));
    const accepted = new Map<Submission, Promise<RunView | undefined>>();
    for (const submission of submissions) accepted.set(submission, this.#submit(submission));
    let areCallersDone = false;
    void Promise.all([
      cluster.runChaos(),
      ...submissions.map(async (submission) => this.#follow(submission, await accepted.get(submission))),
      this.#deploy(),
      this.#erase(submissions.filter(({ user }) => user === erasedUser).map((submission) => accepted.get(submission)!)),
    ]).then(() => {
      areCallersDone = true;
    });
    for (const expiry of expiries) expiry.start();
    do await this.#poll();
    while ((!areCallersDone || model.unfinished.length > 0) && sim.nowMs < giveUpMs);
    if (!areCallersDone) sim.reportProblem("a request never succeeded");
    for (const expiry of expiries) expiry.stop();
    // Sweeps that have begun finish meanwhile.
    for (let polls = 0; polls < reminderMs / pollMs; polls++) await this.#poll();
    let rows: readonly RunView[] = [];
    await cluster.call(async (api) => {
      rows = (await api.list({ limit: 1_000 })).runs;
    });
    model.checkHistory(rows);
    // The sweep for orphaned children dates its reminders by the system's clock.
    for (const prefix of ["line/", "inline/", "linecheck/"])
      for (const { key } of await this.#store.listDocuments({ prefix, limit: 3 }))
        if (prefix !== "linecheck/" || dueTimeOf(key) < 2 * giveUpMs) sim.reportProblem(`${key} is left`);
  }

  async #deploy(): Promise<void> {
    const { sim, cluster } = this;
    await sim.sleep(sim.between(3_000, 28_000));
    this.#checkedPlans = defineWorkflows(readOnly(this.model), 2);
    await cluster.deploy(defineWorkflows(this.model, 2));
  }

  /** Repeats a request until it has succeeded, and no failover can have lost its effect. */
  async #call(request: (api: Api) => Promise<unknown>): Promise<void> {
    for (let count = -1; count !== (this.failovers?.count ?? 0); await this.failovers?.replicated()) {
      count = this.failovers?.count ?? 0;
      await this.cluster.call(request);
    }
  }

  /** Resolves with undefined if the queue or the key is busy, and the caller gives up. */
  async #submit({ job, atMs, delayMs, user, hasThread }: Submission): Promise<RunView | undefined> {
    const { sim, model, cluster } = this;
    await sim.sleep(atMs);
    model.add(job, { delayMs });
    const request = {
      graph: job.kind,
      runId: job.id,
      input: job as never,
      maxAttempts: 100,
      ...(delayMs && { delayMs }),
      ...(user && { context: { user } }),
      ...(hasThread && { threadId: `thread-${job.id}` }),
    };
    let view: RunView | undefined;
    let attempts = 0;
    const isStored = () => cluster.world.store.runs.has(job.id);
    await this.#call(async (api) => {
      if (!model.runs.has(job.id)) return;
      attempts++;
      const wasStored = isStored();
      try {
        view = await api.submit(request);
      } catch (thrown) {
        const isKeyBusy = job.kind === "rejecting" && AgentmaticError.is(thrown, "ThreadBusy");
        const isRefused = isKeyBusy || AgentmaticError.is(thrown, "ResourceExhausted");
        if (isRefused && wasStored && isStored() && !this.failovers)
          sim.reportProblem(`${job.id} was accepted, but its repetition is refused: ${thrown}`);
        // The key's holder may wait for the erasure, which in turn waits for this submission.
        const hasWaitedOut = isKeyBusy && sim.nowMs > atMs + maxBusyKeyMs && !isStored();
        // After an earlier attempt without an answer, the run may exist.
        if (!hasWaitedOut && (attempts > 1 || !isRefused || sim.chance(0.7))) throw thrown;
        sim.note(`${job.id} is refused`);
        if (isKeyBusy) model.turnAway(job);
        model.runs.delete(job.id);
      }
    });
    if (view && view.runId !== job.id) {
      // A request that is repeated may start the run although its first attempt has joined another, or the other way round.
      if (attempts > 1) await sim.sleep(lateRequestMs);
      if (!isStored()) return void model.turnAway(job, view.runId);
      view = { ...view, runId: job.id, threadId: job.id };
    }
    if (view) model.accept(job, view.runId);
    return view;
  }

  /** Sends the run its signals, and cancels or retries it. */
  async #follow({ job, cancelAfterMs, isRetried }: Submission, view: RunView | undefined): Promise<void> {
    if (!view) return;
    const run = this.model.runs.get(job.id)!;
    const signals = job.steps.map(async (step, index) => {
      if (step !== "signal") return;
      await this.sim.sleep(this.sim.between(0, 8_000));
      const name = signalName(job, index);
      const { threadId, runId } = view;
      await this.#continueRun(run, (api) => api.signal({ threadId, runId, name, idempotencyKey: name }));
    });
    if (cancelAfterMs !== undefined) {
      await this.sim.sleep(cancelAfterMs);
      this.sim.note(`${job.id} is asked to cancel`);
      run.isCancelRequested = true;
      await this.#continueRun(run, (api) => api.cancel(view.runId));
    }
    await Promise.all(signals);
    if (isRetried) await this.#retry(run);
    else if (job.kind === "debounced" && cancelAfterMs === undefined) await this.#retryIfReplaced(run);
  }

  async #untilEnded(run: ModelRun): Promise<void> {
    while (!run.endStatus && !run.isGone) await this.sim.sleep(pollMs);
  }

  async #retry(run: ModelRun): Promise<void> {
    await this.#untilEnded(run);
    if (run.endStatus !== "failed") return;
    this.sim.note(`${run.job.id} is retried`);
    this.model.beginRetry(run);
    await this.#call(async (api) => {
      const record = await this.#store.getRun(run.runId!);
      // A busy key may refuse the retry until the failed run expires. The next poll checks that it has not expired early.
      if (!record) run.endStatus = "failed";
      else if (record.state.status === "failed") await api.retry(run.runId!, { afterCleanup: true });
    });
    run.retry!.acceptedMs = this.sim.nowMs;
  }

  async #retryIfReplaced(run: ModelRun): Promise<void> {
    await this.#untilEnded(run);
    if (run.endStatus !== "cancelled" || isErased(run)) return;
    await this.cluster.call((api) =>
      api.retry(run.runId!).then(
        () => this.sim.reportProblem(`${run.job.id} was replaced, but could be retried`),
        (thrown: unknown) => AgentmaticError.is(thrown, "FailedPrecondition", "NotFound") || Promise.reject(thrown),
      ),
    );
  }

  /** Repeats a request for an accepted run, which a full queue must not refuse. */
  #continueRun(run: ModelRun, request: (api: Api) => Promise<unknown>): Promise<void> {
    return this.#call(async (api) => {
      if (run.isGone || run.endStatus || isErased(run)) return;
      await request(api).catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "ResourceExhausted")) this.sim.reportProblem(`${run.job.id}: ${thrown}`);
        throw thrown;
      });
    });
  }

  async #erase(submitted: readonly Promise<RunView | undefined>[]): Promise<void> {
    const views = await Promise.all(submitted);
    await this.sim.sleep(Math.max(lateRequestMs, this.model.lossyUntilMs - this.sim.nowMs));
    for (const view of views) if (view) this.model.runs.get(view.runId)!.isErased = true;
    const [saver, ports] = [this.cluster.world.saver(this.#operator), this.#operator.ports];
    const attempt = () => erase(saver, { user: erasedUser }, { cancel: true, ports }).catch(() => undefined);
    while (!(await attempt())) await this.sim.sleep(500);
    this.sim.note("the erasure is complete");
  }

  async #poll(): Promise<void> {
    await this.sim.sleep(pollMs);
    await this.failovers?.replicated();
    this.#identifyNestedRuns();
    for (const run of this.model.runs.values()) {
      const isRequested = run.retry ? run.retry.acceptedMs === undefined : run.acceptedMs === undefined && !run.parent;
      if (run.runId === undefined || run.isGone || isRequested) continue;
      const record = await this.#store.getRun(run.runId!);
      const status = record?.state.status;
      const isHalted = status === "failed" && run.job.steps.includes("halt") && isHaltedRun(record!);
      this.model.observe(run, isHalted ? "interrupted" : status);
      if (status === "interrupted") await this.#answerQuestion(run, record!.spec.threadId);
    }
  }

  /** Answers each question once, so a run whose answer is lost never ends. */
  async #answerQuestion(run: ModelRun, threadId: string): Promise<void> {
    const head = await this.#store.get(threadId, "");
    const question = head && threadState(head, false).interrupts.find(({ value }) => value === run.job.id);
    if (!question) return;
    const runId = `answer-${run.job.id}-${question.id}`;
    if (this.#answers.has(runId)) return;
    this.#answers.add(runId);
    const request = { threadId, runId, answer: { [question.id]: true }, maxAttempts: 100 };
    void this.#continueRun(run, (api) => api.resume(request));
  }

  /** A child that is cancelled in the queue executes nothing, so only its input tells which job it is. */
  #identifyNestedRuns(): void {
    for (const { spec } of this.cluster.world.store.runs.values()) {
      if (spec.kind !== "input") continue;
      const job = decodeValue(spec.input) as Job;
      if (this.model.runs.get(job.id)?.parent) this.model.accept(job, spec.runId);
    }
  }
}
