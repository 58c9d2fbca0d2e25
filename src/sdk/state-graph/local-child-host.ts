/** Runs the descendants of a compiled graph's runs in this process, on that graph's store. */

import type { Plan } from "../../engine/graph/execution-plan.ts";
import { type LocalChildListener, LocalRunner } from "../../engine/local/local-runner.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { graphRefOf } from "../../run/graph-version.ts";
import { withoutAmbientRun } from "../../run/residency/ambient-run.ts";
import { allowsRegion, expandRule } from "../../run/residency/rule.ts";
import { ThreadRuleStore } from "../../run/residency/thread-rule-store.ts";
import { Zones, type ZoneTable } from "../../run/residency/zones.ts";
import { currentGraph, isTerminal, type ParentRef, type RunRecord, type RunSpec } from "../../run/run-record.ts";
import type { BoundRequest, RunHandle } from "../../run/runner-interface.ts";
import { withStoreClock } from "../../run/store/store-clock.ts";
import type { GraphRef, RunEnd } from "../../run/worker-protocol-types.ts";
import { endInterrupts, pendingInterrupts } from "../../storage/checkpoint/decode-stored-interrupts.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { ChildSupervisor } from "../../storage/waits/children/child-supervisor.ts";
import { isChildAdmission, WithdrawalReader } from "../../storage/waits/children/late-admissions.ts";
import { emitWarning } from "../../util/optional-runtime-apis.ts";
import { findPlan } from "./compiled-graph-registry.ts";
import { WaitingRunResumer } from "./waiting-run-resumer.ts";

export interface LocalChildHostOptions {
  readonly plan: Plan;
  readonly saver: Saver;
  readonly ports: Ports;
  readonly region: string;
  readonly zones?: ZoneTable | undefined;
  /** Returns the executor of `plan`, whose callers may be following its runs. */
  readonly openRoot?: () => Promise<GraphExecutor>;
}

export interface GraphExecutor {
  readonly runner: LocalRunner;
  readonly waits: WaitingRunResumer;
}

/** The most children of one graph and queue key that execute at once. */
const maxLocalChildren = 256;

export class LocalChildHost implements ChildHost, LocalChildListener {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly firesTimers = false;
  readonly #options: LocalChildHostOptions;
  readonly #supervisor: ChildSupervisor = new ChildSupervisor(this);
  readonly #withdrawals: WithdrawalReader;
  /** The graphs that nodes have passed, by name and version. */
  readonly #plans: Map<string, Map<string, Plan>> = new Map();
  readonly #calledByName: Set<string> = new Set();
  readonly #ambiguousNames: Set<string> = new Set();
  readonly #executors: WeakMap<Plan, GraphExecutor> = new WeakMap();
  /** The runs that this process is executing or waiting to take over. */
  readonly #active: Set<string> = new Set();

  constructor(options: LocalChildHostOptions) {
    this.saver = options.saver;
    this.ports = withStoreClock(options.ports, options.saver);
    this.#options = options;
    this.#withdrawals = new WithdrawalReader(this.saver, this.ports);
  }

  /** Throws `InvalidArgument` for a second graph with the same name and version, whose children would run the wrong closure. */
  onGraph(plan: Plan): void {
    const versions = this.#plans.get(plan.name) ?? new Map<string, Plan>();
    const { version } = graphRefOf(plan);
    if ((versions.get(version) ?? plan).nodes !== plan.nodes)
      throw invalid(
        "graph",
        `two different graphs are named "${plan.name}". Compile a child once, outside the node, and pass what varies as its input or context`,
      );
    this.#plans.set(plan.name, versions.set(version, plan));
  }

  onLogChanged(parent: ParentRef): void {
    void withoutAmbientRun(() => this.#supervisor.sync(parent, "log"));
  }

  async isWithdrawn(spec: RunSpec): Promise<boolean> {
    if (!isChildAdmission(spec) || !(await this.isInRegion(spec.parent!.threadId))) return false;
    return (await this.#withdrawals.read(spec)) !== undefined;
  }

  onRunStarted({ runId }: RunSpec): void {
    this.#active.add(runId);
  }

  onRunEnded(spec: RunSpec, end: RunEnd | undefined): void {
    this.#active.delete(spec.runId);
    if (!end && !spec.parent) return;
    // A caller answered the child through its own graph. The parent's process finds the outcome in its next check.
    const { parent, ...alone } = spec;
    this.#supervisor.onRunEnded(parent && !this.#supervisor.supervises(parent) ? alone : spec, end);
  }

  close(): void {
    this.#supervisor.close();
  }

  /** Fires the timer of a parent whose tree belongs to this graph. */
  async fire(parent: ParentRef): Promise<boolean> {
    let root = await this.saver.getRun(parent.runId);
    while (root?.spec.parent) root = await this.saver.getRun(root.spec.parent.runId);
    return (!root || root.spec.graph.name === this.#options.plan.name) && (await this.#supervisor.sync(parent, "all"));
  }

  async isInRegion(threadId: string): Promise<boolean> {
    const { region } = await this.saver.identity(threadId);
    if (region === "" || region === this.#options.region) return true;
    const rule = await new ThreadRuleStore(this.saver, this.ports.ids).get(threadId);
    return !rule || allowsRegion(rule, this.#options.region);
  }

  async resolveGraph(name: string, _threadId: string, version: string | undefined): Promise<GraphRef> {
    if (version === undefined) this.#calledByName.add(name);
    const plan = this.#findPlan(name, version);
    const residency =
      plan.residency && expandRule(plan.residency, new Zones(this.#options.zones).withDefaults(plan.zones));
    return { ...graphRefOf(plan), ...(residency && { residency }) };
  }

  capacity(_queueKey: string, inFlight: number): number {
    return maxLocalChildren - inFlight;
  }

  async start(request: BoundRequest): Promise<void> {
    const { runner, waits } = await this.#executorOf(request.graph);
    watchForWaits(await runner.start(request), request.threadId, waits);
  }

  async recover(run: RunRecord): Promise<void> {
    const { runId, threadId } = run.spec;
    if (this.#active.has(runId)) return;
    const { runner, waits } = await this.#executorOf(currentGraph(run));
    if (!isTerminal(run.state.status)) return watchForWaits(await runner.join(runId, []), threadId, waits);
    const head = await this.saver.get(threadId, "");
    const interrupts = head ? pendingInterrupts(head) : [];
    waits.onPaused(interrupts);
    const own = { threadId, runId: threadId };
    if (interrupts.some(({ wait }) => wait?.kind === "child") && !this.#supervisor.supervises(own))
      void this.#supervisor.sync(own, "all");
  }

  async wake(run: RunRecord): Promise<void> {
    await (await this.#executorOf(currentGraph(run))).waits.wakeIfDue(run.spec);
  }

  async cancel(run: RunRecord): Promise<void> {
    await (await this.#executorOf(currentGraph(run))).waits.chain.cancel(run);
  }

  async deleteThread(threadId: string): Promise<void> {
    const { deleteChildThread } = await import("../../storage/retention/delete-thread.ts");
    await deleteChildThread(this.saver, threadId, this.ports);
  }

  #findPlan(name: string, version = ""): Plan {
    const root = this.#options.plan;
    const plan = name === root.name ? root : (this.#plans.get(name)?.get(version) ?? this.#findByName(name));
    if (plan) return plan;
    this.#calledByName.delete(name);
    const text = `graph: no graph named "${name}" has been compiled in this process. Import its module, or pass the graph itself.`;
    throw new AgentmaticError("FailedPrecondition", text, { details: { field: "graph" } });
  }

  #findByName(name: string): Plan | undefined {
    const { plan, isAmbiguous } = findPlan(name, this.#options.plan, this.#calledByName.has(name)) ?? {};
    if (isAmbiguous && !this.#ambiguousNames.has(name)) {
      this.#ambiguousNames.add(name);
      emitWarning(
        `graph "${this.#options.plan.name}": several graphs are named "${name}" in this process, so its child was chosen by the order in which they were compiled. Give each one a name of its own, or compile it once and pass what varies as its input or context.`,
      );
    }
    return plan;
  }

  async #executorOf({ name, version }: GraphRef): Promise<GraphExecutor> {
    const { saver, ports, region, zones, openRoot } = this.#options;
    const plan = this.#findPlan(name, version);
    if (plan === this.#options.plan && openRoot) return await openRoot();
    if (!this.#executors.has(plan)) {
      const runner = new LocalRunner({ plan, saver, ports, region, zones, children: this });
      const waits = new WaitingRunResumer({
        graph: graphRefOf(plan),
        saver,
        runner,
        ports,
        isInProcess: true,
        isStreamed: () => false,
        checkChildren: (parent) => this.fire(parent),
        checkThread: (threadId) => runner.checkThread(threadId),
      });
      this.#executors.set(plan, { runner, waits });
    }
    return this.#executors.get(plan)!;
  }
}

function watchForWaits({ end }: RunHandle, threadId: string, waits: WaitingRunResumer): void {
  // After an error, the supervisor's next check takes the run over.
  end
    .then((ended) => {
      waits.onPaused(endInterrupts(ended));
      waits.onRunEnded(threadId, ended);
    })
    .catch(() => undefined);
}
