/** Jobs fail in an outage of a chaotic cluster, and two operators repair them at random, without knowing of each other. */
import { AgentmaticError } from "../../../../src/errors.ts";
import { type NodeContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { applyRepairPlan, type RepairPlan } from "../../../../src/run/api/repair/repair-planner.ts";
import { previewRepairs, toRepairClient } from "../../../../src/run/api/repair/repair-runs.ts";
import type { RepairOptions, RepairResult } from "../../../../src/run/api/repair-api.ts";
import { isEnding, noteOf, type RunRecord } from "../../../../src/run/run-record.ts";
import { generator } from "../../../support/seed.ts";
import { ChaoticCluster } from "../chaotic-cluster.ts";
import { Simulator } from "../simulated-cluster.ts";

/** A `ledger` keeps its key's order, an `index` interrupts, a `transfer` has one attempt, and a `mailing` waits to be cancelled. */
type Kind = "ledger" | "index" | "transfer" | "mailing";

interface Job {
  readonly id: string;
  readonly kind: Kind;
  readonly key: string;
  /** The jobs that its key had accepted before it. */
  readonly earlier: readonly Job[];
  /** What the operators were told. */
  readonly results: RepairResult[];
  /** The requests for its repair that have no response. */
  openRequests: number;
  effects: number;
}

const giveUpMs = 600_000;
const roundsPerOperator = 8;

export class RepairSimulation {
  readonly jobs: Map<string, Job> = new Map();
  readonly #sim: Simulator;
  readonly #cluster: ChaoticCluster;
  #isDown = true;

  constructor(seed: number) {
    this.#sim = new Simulator(generator(seed));
    const key = (id: string) => this.jobs.get(id)!.key;
    const write = (id: string, ctx: NodeContext) => ctx.task("write", () => this.#write(id, ctx));
    const once = { name: "transfer", retryPolicy: { maxAttempts: 1 }, timeout: 500 };
    const workflows = [
      workflow({ name: "ledger", key }, write),
      workflow({ name: "index", key, whenBusy: "interrupt" }, write),
      workflow("transfer", (id: string, ctx) => ctx.task(once, () => this.#transfer(id, ctx))),
      workflow("mailing", (_: string, ctx) => ctx.waitForSignal("go")),
    ];
    const graphs = workflows.map(({ plan }) => plan);
    this.#cluster = new ChaoticCluster(this.#sim, { graphs, slots: 3, queue: { max: 4 }, withCode: ["c0"] });
  }

  /** Returns the violations that the model and the protocol's checker have found. */
  async run(): Promise<readonly string[]> {
    let isOver = false;
    const played = this.#play().finally(() => {
      isOver = true;
    });
    if (await this.#sim.run(() => isOver, giveUpMs)) await played;
    else this.#sim.reportProblem("the repairs did not end");
    return this.#sim.problems;
  }

  async #play(): Promise<void> {
    const cluster = this.#cluster;
    cluster.startAll();
    const lanes = [
      ["ledger", "a", 5],
      ["ledger", "b", 3],
      ["index", "a", 2],
      ["index", "b", 2],
      ["transfer", "", 6],
      ["mailing", "", 3],
    ] as const;
    await Promise.all(
      lanes.map(async ([kind, key, count]) => {
        for (let n = 0; n < count; n++) await this.#submit(kind, key);
      }),
    );
    await this.#untilEnded(({ kind }) => kind !== "mailing");
    this.#isDown = false;
    await this.#submit("index", "a");
    await Promise.all([cluster.runChaos(), this.#operate(), this.#operate()]);
    for (const action of ["retry", "cancel"] as const) {
      await this.#repair(action);
      await this.#untilEnded(({ kind }) => action === "cancel" || kind !== "mailing");
    }
    for (const job of this.jobs.values()) this.#checkEnd(job);
  }

  async #submit(kind: Kind, key: string): Promise<void> {
    const id = `job-${this.#sim.id()}`;
    const earlier = [...this.jobs.values()].filter((other) => key && other.kind === kind && other.key === key);
    this.jobs.set(id, { id, kind, key, earlier, results: [], openRequests: 0, effects: 0 });
    await this.#cluster.call((api) => api.submit({ graph: kind, runId: id, input: id, maxAttempts: 100 }));
    // An interrupting run would cancel the one before it, which has to fail instead.
    if (kind === "index" && this.#isDown) await this.#untilEnded((job) => job.id === id);
  }

  async #operate(): Promise<void> {
    for (let round = 0; round < roundsPerOperator; round++) {
      await this.#sim.sleep(this.#sim.between(0, 2_000));
      await this.#repair(this.#sim.pick(["retry", "retry", "restart", "cancel"] as const));
    }
  }

  /** Previews a repair, hesitates, and applies the plan until it has an answer for every run. */
  async #repair(action: RepairOptions["action"]): Promise<void> {
    const where = action === "cancel" ? { graph: "mailing" } : {};
    let plan!: RepairPlan;
    await this.#cluster.call(async (api) => {
      const previewed = await previewRepairs(api, { action, where });
      plan ??= previewed;
    });
    await this.#sim.sleep(this.#sim.between(0, 1_500));
    await this.#cluster.call(async (api) => {
      const client = toRepairClient(api);
      const repair: typeof client.repair = (runId, options) =>
        this.#observe(this.jobs.get(runId)!, plan, () => client.repair(runId, options));
      const outcomes = await applyRepairPlan({ ...client, repair }, plan, {});
      if (outcomes.some(({ result }) => result === "refused")) throw new Error("Some runs were refused");
    });
  }

  async #observe(job: Job, plan: RepairPlan, request: () => Promise<RepairResult>): Promise<RepairResult> {
    // A slow request must not let a later one of its key go first.
    if (this.#sim.chance(0.3)) await this.#sim.sleep(this.#sim.between(0, 400));
    job.openRequests++;
    const result = await request().catch((thrown: unknown) => {
      if (AgentmaticError.is(thrown, "ResourceExhausted")) job.openRequests--;
      throw thrown;
    });
    job.openRequests--;
    job.results.push(result);
    this.#sim.note(`the ${plan.options.action} of ${job.id} is ${result}`);
    return result;
  }

  async #write(id: string, { ports, signal, threadId, epoch }: NodeContext): Promise<void> {
    if (this.#isDown) throw new Error("The service is down");
    const job = this.jobs.get(id)!;
    // A frozen worker may start a task before it learns that it has lost the run.
    if (!this.#cluster.world.checker.holdsClaim(threadId, epoch)) return;
    job.effects++;
    const later = [...this.jobs.values()].filter((other) => other.earlier.includes(job));
    if (job.kind === "index" && later.length > 0) this.#report(job, `wrote although ${later[0]!.id} has replaced it`);
    for (const other of job.kind === "ledger" ? later : [])
      if (other.effects > 0) this.#report(job, `was overtaken by ${other.id}`);
    await sleep(ports.timers, 200, signal);
  }

  /** In the outage, the bank either refuses a transfer, or makes it and does not answer. */
  async #transfer(id: string, { ports, signal }: NodeContext): Promise<void> {
    const job = this.jobs.get(id)!;
    if (this.#isDown && this.#sim.chance(0.5)) throw new Error("The bank is down");
    if (++job.effects > 1) this.#report(job, "was sent twice");
    await sleep(ports.timers, this.#isDown ? 5_000 : 200, signal);
  }

  #checkEnd(job: Job): void {
    const { state } = this.#recordOf(job)!;
    const isReplaced = [...this.jobs.values()].some(({ kind, earlier }) => kind === "index" && earlier.includes(job));
    const isUnknown = job.kind === "transfer" && state.outcome?.error?.details?.reason === "outcome-unknown";
    const planned = job.kind === "mailing" ? "cancelled" : isReplaced || isUnknown ? "failed" : "succeeded";
    if (state.status !== planned) this.#report(job, `ended as ${state.status}`);
    const changes = job.kind === "mailing" ? 1 : (noteOf(state).reopened?.count ?? 0);
    const applied = job.results.filter((result) => result === "applied").length;
    // A request without a response may have made a change that nobody was told of.
    if (
      applied > changes ||
      applied + job.openRequests < changes ||
      (changes === 0 && job.results.includes("repeated"))
    )
      this.#report(job, `was changed ${changes} times, but the operators were told: ${job.results}`);
  }

  async #untilEnded(isAwaited: (job: Job) => boolean): Promise<void> {
    const hasEnded = (job: Job) => isEnding(this.#recordOf(job)?.state.status ?? "queued");
    while (![...this.jobs.values()].filter(isAwaited).every(hasEnded)) await this.#sim.sleep(500);
  }

  #recordOf({ id }: Job): Pick<RunRecord, "state"> | undefined {
    return this.#cluster.world.store.runs.get(id);
  }

  #report({ id, kind, key }: Job, text: string): void {
    this.#sim.reportProblem(`${id} (${kind} ${key}) ${text}`);
  }
}
