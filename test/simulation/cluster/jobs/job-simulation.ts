/** Plays the callers and the operator of a chaotic cluster that runs jobs, and tells the model what they do and see. */
import { AgentmaticError } from "../../../../src/errors.ts";
import type { RunsApi, RunView } from "../../../../src/run/api/runs-api.ts";
import { threadState } from "../../../../src/server/runs-service/response-views.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { erase, RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { readRunStanding } from "../../../../src/storage/waits/chain/run-standing.ts";
import { generator } from "../../../support/seed.ts";
import { ChaoticCluster } from "../chaotic-cluster.ts";
import { type SimCluster, SimProcess, Simulator } from "../simulated-cluster.ts";
import { generateSubmissions, type Job, type Submission } from "./generate-jobs.ts";
import { isErased, JobModel, type ModelRun, ttlMs } from "./job-model.ts";
import { defineWorkflows, signalName } from "./job-workflows.ts";

type Api = Required<RunsApi>;

const erasedUser = "mia";
const pollMs = 2_000;
const giveUpMs = 600_000;
/** A request that has timed out can still take effect this much later, in a process that was frozen. */
const lateRequestMs = 15_000;

export class JobSimulation {
  readonly sim: Simulator;
  readonly model: JobModel;
  readonly cluster: ChaoticCluster;
  /** Has no faults and no latency, so the model sees each status as it is. */
  readonly #store: Saver;
  readonly #operator: SimProcess;
  readonly #answers: Set<string> = new Set();

  /** `replaceStore` may give the cluster another store than its memory one. */
  constructor(seed: number, replaceStore?: (world: SimCluster) => void) {
    this.sim = new Simulator(generator(seed));
    this.model = new JobModel(this.sim, () => this.cluster.world.checker);
    const graphs = defineWorkflows(this.model, 1);
    const workflowKeys = new Map(graphs.map(({ name, key }) => [name, key]));
    this.cluster = new ChaoticCluster(this.sim, { graphs, workflowKeys, slots: 3, queue: { max: 4 } });
    replaceStore?.(this.cluster.world);
    this.#store = this.cluster.world.open();
    this.#operator = new SimProcess(this.sim, "operator");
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
      ...submissions.map(async (submission) => this.#signalAndCancel(submission, await accepted.get(submission))),
      sim.sleep(sim.between(3_000, 28_000)).then(() => cluster.deploy(defineWorkflows(model, 2))),
      this.#erase(submissions.filter(({ isErased }) => isErased).map((submission) => accepted.get(submission)!)),
    ]).then(() => {
      areCallersDone = true;
    });
    for (const expiry of expiries) expiry.start();
    do await this.#poll();
    while ((!areCallersDone || model.unfinished.length > 0) && sim.nowMs < giveUpMs);
    if (!areCallersDone) sim.reportProblem("a request never succeeded");
    for (const expiry of expiries) expiry.stop();
    // Sweeps that have begun finish meanwhile.
    for (let polls = 0; polls < 3; polls++) await this.#poll();
    let rows: readonly RunView[] = [];
    await cluster.call(async (api) => {
      rows = (await api.list({ limit: 1_000 })).runs;
    });
    model.checkHistory(rows);
  }

  /** Resolves with undefined if the queue is full and the caller gives up. */
  async #submit({ job, atMs, delayMs, isErased }: Submission): Promise<RunView | undefined> {
    await this.sim.sleep(atMs);
    this.model.add(job);
    const request = {
      graph: job.kind,
      runId: job.id,
      input: job as never,
      maxAttempts: 100,
      ...(delayMs && { delayMs }),
      ...(isErased && { context: { user: erasedUser } }),
    };
    let view: RunView | undefined;
    let attempts = 0;
    await this.cluster.call(async (api) => {
      if (!this.model.runs.has(job.id)) return;
      attempts++;
      const wasStored = this.cluster.world.store.runs.has(job.id);
      try {
        view = await api.submit(request);
        this.model.accept(job, view.runId);
      } catch (thrown) {
        const isRefused = AgentmaticError.is(thrown, "ResourceExhausted");
        if (isRefused && wasStored && this.cluster.world.store.runs.has(job.id))
          this.sim.reportProblem(`${job.id} was accepted, but its repetition is refused: ${thrown}`);
        // After an earlier attempt without an answer, the run may exist.
        if (attempts > 1 || !isRefused || this.sim.chance(0.7)) throw thrown;
        this.sim.note(`${job.id} is refused`);
        this.model.runs.delete(job.id);
      }
    });
    return view;
  }

  async #signalAndCancel({ job, cancelAfterMs }: Submission, view: RunView | undefined): Promise<void> {
    if (!view) return;
    const run = this.model.runs.get(job.id)!;
    const signals = job.steps.map(async (step, index) => {
      if (step !== "signal") return;
      await this.sim.sleep(this.sim.between(0, 8_000));
      const name = signalName(job, index);
      await this.#continueRun(run, (api) => api.signal({ threadId: view.threadId, name, idempotencyKey: name }));
    });
    if (cancelAfterMs !== undefined) {
      await this.sim.sleep(cancelAfterMs);
      this.sim.note(`${job.id} is asked to cancel`);
      run.isCancelRequested = true;
      await this.#continueRun(run, (api) => api.cancel(view.runId));
    }
    await Promise.all(signals);
  }

  /** Repeats a request for an accepted run, which a full queue must not refuse. */
  #continueRun(run: ModelRun, request: (api: Api) => Promise<unknown>): Promise<void> {
    return this.cluster.call(async (api) => {
      if (run.isGone || isErased(run)) return;
      await request(api).catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "ResourceExhausted")) this.sim.reportProblem(`${run.job.id}: ${thrown}`);
        throw thrown;
      });
    });
  }

  async #erase(submitted: readonly Promise<RunView | undefined>[]): Promise<void> {
    const views = await Promise.all(submitted);
    await this.sim.sleep(lateRequestMs);
    for (const view of views) if (view) this.model.runs.get(view.runId)!.isErased = true;
    const [saver, ports] = [this.cluster.world.saver(this.#operator), this.#operator.ports];
    const attempt = () => erase(saver, { user: erasedUser }, { cancel: true, ports }).catch(() => undefined);
    while (!(await attempt())) await this.sim.sleep(500);
    this.sim.note("the erasure is complete");
  }

  async #poll(): Promise<void> {
    await this.sim.sleep(pollMs);
    await this.#identifyNestedRuns();
    for (const run of this.model.runs.values()) {
      if (run.runId === undefined || run.isGone) continue;
      const record = await this.#store.getRun(run.runId);
      const standing = record && (await readRunStanding(this.#store, record));
      this.model.observe(run, standing?.status);
      if (standing?.status === "interrupted") await this.#answerQuestion(run, standing.latest.spec.threadId);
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
    void this.#continueRun(run, async (api) => {
      if (run.endStatus) return;
      await api.resume(request).catch(async (thrown: unknown) => {
        // The run may have been replaced since the last poll. An answer that was never accepted then continues nothing.
        const record = await this.#store.getRun(run.runId!);
        const isCancelled = record && (await readRunStanding(this.#store, record)).status === "cancelled";
        if (!isCancelled || (await this.#store.getRun(runId))) throw thrown;
      });
    });
  }

  /** A child that is cancelled in the queue executes nothing, so only its input tells which job it is. */
  async #identifyNestedRuns(): Promise<void> {
    for (const { spec } of this.cluster.world.store.runs.values()) {
      if (spec.kind !== "input" || spec.chain) continue;
      const job = decodeValue(spec.input) as Job;
      if (this.model.runs.get(job.id)?.parent) this.model.accept(job, spec.runId);
    }
  }
}
