/** Publishes events and cancels paging jobs in a chaotic cluster, and checks what their tasks have done. */
import { z } from "zod";
import { event, type Workflow, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type { RunView } from "../../../../src/run/api/runs-api.ts";
import { isEnding } from "../../../../src/run/run-record.ts";
import { generator } from "../../../support/seed.ts";
import { ChaoticCluster } from "../chaotic-cluster.ts";
import { Simulator } from "../simulated-cluster.ts";

const purchase = z.object({ session: z.string(), copy: z.number(), isLive: z.boolean() });
const page = z.object({ page: z.number(), viaEvent: z.boolean() });
const giveUpMs = 600_000;

export class EventSimulation {
  readonly sim: Simulator;
  readonly cluster: ChaoticCluster;
  /** The IDs of the runs that have executed each piece of work. */
  readonly #executed: Map<string, Set<string>> = new Map();
  readonly #expected: Set<string> = new Set();
  /** The IDs of the syncs that have begun their task. */
  readonly #fetched: Set<string> = new Set();
  /** By tenant, the runs that a worker had claimed when the cancelling event was seen to have ended. */
  readonly #startedAtCancel: Map<string, ReadonlySet<string>> = new Map();

  constructor(seed: number) {
    this.sim = new Simulator(generator(seed));
    this.cluster = new ChaoticCluster(this.sim, {
      graphs: this.#defineGraphs(),
      slots: 4,
      queue: { max: 16 },
      withCode: ["c0", "c1"],
    });
    this.cluster.checkAtRandomMoments(seed, 5_000);
  }

  /** Returns the violations that this class and the protocol's checker have found. */
  async run(): Promise<readonly string[]> {
    const { sim, cluster } = this;
    let isOver = false;
    const callers = [
      cluster.runChaos(),
      ...[0, 1, 2, 3, 4, 5].map((index) => this.#purchase(`t${index % 2}`, `s${index >> 1}`)),
      ...[0, 1, 2, 3].map((index) => this.#syncAndUninstall(`t${index}`, index % 2 === 0)),
    ];
    void Promise.all(callers).then(async () => {
      while (this.#runs.some(({ state }) => !isEnding(state.status))) await sim.sleep(1_000);
      // A submission that is logged but not admitted shows only after a supervisor has taken over.
      await sim.sleep(30_000);
      isOver = true;
    });
    if (!(await sim.run(() => isOver, giveUpMs))) sim.reportProblem("some runs never ended");
    this.#check();
    return sim.problems;
  }

  get #runs() {
    return [...this.cluster.world.store.runs.values()];
  }

  #defineGraphs() {
    const [purchased, paged, uninstalled] = [
      event("purchased", purchase),
      event("paged", page),
      event("uninstalled", z.object({})),
    ];
    const listen = (name: string, options: object, workOf: (data: z.infer<typeof purchase>) => string) =>
      workflow({ name, input: purchase, on: purchased, ...options }, (data, ctx) =>
        ctx.task("work", () => {
          const work = `${ctx.tenant} ${name} ${workOf(data)}`;
          this.#executed.set(work, (this.#executed.get(work) ?? new Set()).add(ctx.runId));
        }),
      );
    const sync: Workflow<z.infer<typeof page>, void> = workflow(
      { name: "sync", on: paged, key: () => "all", cancelOn: uninstalled },
      async (data, ctx) => {
        await ctx.task("fetch", () => {
          this.#fetched.add(ctx.runId);
          return sleep(ctx.ports.timers, 300, ctx.signal);
        });
        if (data.page < 200) await ctx.submit(data.viaEvent ? paged : sync, { ...data, page: data.page + 1 });
      },
    );
    const listeners = [
      listen("ledger", {}, ({ session, copy }) => `${session}.${copy}`),
      listen("receipt", { runId: ({ session }: z.infer<typeof purchase>) => session }, ({ session }) => session),
      listen(
        "welcome",
        { on: { event: purchased, when: ({ isLive }: z.infer<typeof purchase>) => isLive } },
        ({ session, copy }) => `${session}.${copy}`,
      ),
    ];
    return [purchased, paged, uninstalled, sync, ...listeners].map(({ plan }) => plan);
  }

  async #submit(tenant: string, graph: string, name: string, input: object): Promise<RunView> {
    const request = { graph, runId: `${tenant}/${name}`, input: input as never, context: { tenant }, maxAttempts: 100 };
    let view!: RunView;
    await this.cluster.call(async (api) => {
      view = await api.submit(request);
    });
    return view;
  }

  /** A vendor sends each purchase twice, with a small change. */
  async #purchase(tenant: string, session: string): Promise<void> {
    const send = async (copy: number) => {
      const isLive = this.sim.chance(0.5);
      await this.sim.sleep(this.sim.between(0, 25_000));
      await this.#submit(tenant, "purchased", `${session}.${copy}`, { session, copy, isLive });
      this.#expected.add(`${tenant} receipt ${session}`).add(`${tenant} ledger ${session}.${copy}`);
      if (isLive) this.#expected.add(`${tenant} welcome ${session}.${copy}`);
    };
    await Promise.all([send(1), send(2)]);
  }

  async #syncAndUninstall(tenant: string, viaEvent: boolean): Promise<void> {
    const { sim, cluster } = this;
    await sim.sleep(sim.between(0, 10_000));
    await this.#submit(tenant, "sync", "sync", { page: 1, viaEvent });
    await sim.sleep(sim.between(2_000, 12_000));
    const { runId } = await this.#submit(tenant, "uninstalled", "uninstalled", {});
    while (!isEnding(cluster.world.store.runs.get(runId)!.state.status)) await sim.sleep(10);
    const claimed = this.#runs.flatMap(({ spec, state }) => (state.base === undefined ? [] : spec.runId));
    this.#startedAtCancel.set(tenant, new Set(claimed));
  }

  #check(): void {
    const { sim } = this;
    for (const work of new Set([...this.#expected, ...this.#executed.keys()])) {
      const [count, expected] = [this.#executed.get(work)?.size ?? 0, Number(this.#expected.has(work))];
      if (count !== expected) sim.reportProblem(`${work} has had ${count} runs instead of ${expected}`);
    }
    for (const [tenant, started] of this.#startedAtCancel) {
      const late = [...this.#fetched].filter((runId) => runId.startsWith(`${tenant}/`) && !started.has(runId));
      if (late.length > 0) sim.reportProblem(`${late.length} syncs of ${tenant} have started after its uninstall`);
    }
    for (const { spec, state } of this.#runs)
      if (state.status !== "succeeded" && !(spec.graph.name === "sync" && state.status === "cancelled"))
        sim.reportProblem(`${spec.runId} of ${spec.graph.name} is ${state.status}: ${state.outcome?.error?.message}`);
  }
}
