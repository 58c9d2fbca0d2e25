/** Submits throttled runs and signals that start runs in a chaotic cluster, and checks what their tasks have done. */
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type { SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import { isEnding, noteOf } from "../../../../src/run/run-record.ts";
import { keyThreadId } from "../../../../src/run/workflow-key.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { readSignals } from "../../../../src/storage/waits/messages/stored-messages.ts";
import { readUnhandledSignals } from "../../../../src/storage/waits/messages/unhandled-signals.ts";
import { generator } from "../../../support/seed.ts";
import { ChaoticCluster } from "../chaotic-cluster.ts";
import { Simulator } from "../simulated-cluster.ts";

const rate = { limit: 2, perMs: 5_000 };
const giveUpMs = 600_000;
const [runCount, signalCount] = [18, 24];

export class RuleSimulation {
  readonly sim: Simulator;
  readonly cluster: ChaoticCluster;
  /** When each throttled run has first begun its task, in the time of the simulation. */
  readonly #firstTaskMs: Map<string, number> = new Map();
  /** The IDs of the runs that have taken each message. */
  readonly #takers: Map<number, Set<string>> = new Map();
  /** How often each message was sent before it was acknowledged. */
  readonly #tries: Map<number, number> = new Map();

  constructor(seed: number) {
    this.sim = new Simulator(generator(seed));
    // One coordinator lacks the code, so workers have to name the throttle's line for its runs.
    this.cluster = new ChaoticCluster(this.sim, { graphs: this.#defineGraphs(), slots: 4, withCode: ["c0"] });
  }

  /** Returns the violations that this class and the protocol's checker have found. */
  async run(): Promise<readonly string[]> {
    const { sim, cluster } = this;
    const store = cluster.world.open();
    const hasLines = async () => (await store.listDocuments({ prefix: "line/", limit: 1 })).length > 0;
    const play = async () => {
      await Promise.all([
        cluster.runChaos(),
        ...Array.from({ length: runCount }, (_, index) => this.#submitThrottled(index)),
        ...Array.from({ length: signalCount }, (_, index) => this.#sendMessage(index)),
      ]);
      do await sim.sleep(15_000);
      while (this.#runs.some(({ state }) => !isEnding(state.status)) || (await hasLines()));
      this.#checkRate();
      await this.#checkSignals();
    };
    let isOver = false;
    const played = play().finally(() => {
      isOver = true;
    });
    if (await sim.run(() => isOver, giveUpMs)) await played;
    else sim.reportProblem("some runs never ended, or a line was left");
    return sim.problems;
  }

  get #runs() {
    return [...this.cluster.world.store.runs.values()];
  }

  #defineGraphs() {
    const options = {
      name: "throttled",
      concurrency: 4,
      throttle: { ...rate, key: (index: number) => String(index % 2) },
    };
    const throttled = workflow(options, async (index: number, ctx) => {
      await ctx.task("work", () => {
        if (!this.#firstTaskMs.has(ctx.runId)) this.#firstTaskMs.set(ctx.runId, this.sim.nowMs);
      });
      if (index % 3 === 0) await ctx.sleep(2_000);
    });
    const chat = workflow({ name: "chat", key: (index: number) => String(index % 2) }, async (index: number, ctx) => {
      for (let id = 0; id < index % 3; id++) {
        const message = await ctx.waitForSignal<number>("message", { id, timeoutMs: 1_500 });
        if (message === undefined) break;
        await ctx.task({ name: "take", id }, () => {
          this.#takers.set(message, (this.#takers.get(message) ?? new Set()).add(ctx.runId));
        });
      }
      await ctx.task("close", () => sleep(ctx.ports.timers, 700, ctx.signal));
      if (index % 7 === 6) throw new Error("planned");
    });
    return [throttled.plan, chat.plan];
  }

  async #submitThrottled(index: number): Promise<void> {
    await this.sim.sleep(this.sim.between(0, 12_000));
    const request = { graph: "throttled", runId: `throttled-${index % 2}-${index}`, input: index, maxAttempts: 100 };
    await this.cluster.call((api) => api.submit(request));
  }

  /** Makes the request of an app whose runs execute on peers. */
  async #sendMessage(index: number): Promise<void> {
    await this.sim.sleep(this.sim.between(0, 28_000));
    const request: SubmitRequest = {
      graph: "chat",
      runId: `chat-${index}`,
      threadId: keyThreadId("chat", String(index % 2), undefined, ""),
      whenBusy: "join",
      maxAttempts: 100,
      encoded: { kind: "input", input: encodeValue(index), settings: encodeValue({ signal: ["message", index] }) },
    };
    await this.cluster.call((api) => {
      this.#tries.set(index, (this.#tries.get(index) ?? 0) + 1);
      return api.submit(request);
    });
  }

  /** A crash or a freeze can delay a task after its run's start, so the stored starts are checked, and that no task precedes them. */
  #checkRate(): void {
    const { sim } = this;
    if (this.#firstTaskMs.size !== runCount)
      sim.reportProblem(`only ${this.#firstTaskMs.size} throttled runs have executed`);
    const runs = this.#runs.filter(({ spec }) => spec.graph.name === "throttled");
    for (const [key, own] of Map.groupBy(runs, ({ spec }) => spec.runId.split("-")[1])) {
      const starts = own.map(({ state }) => noteOf(state).startedAtMs ?? Number.NaN).sort((a, b) => a - b);
      const tasks = own.map(({ spec }) => this.#firstTaskMs.get(spec.runId)!).sort((a, b) => a - b);
      for (let index = rate.limit; index < starts.length; index++) {
        if (!(starts[index]! - starts[index - rate.limit]! >= rate.perMs))
          sim.reportProblem(`key ${key} exceeds its rate: ${starts.join()}`);
        if (tasks[index]! < Math.floor(index / rate.limit) * rate.perMs)
          sim.reportProblem(`the tasks of key ${key} are ahead of its rate: ${tasks.join()}`);
      }
    }
  }

  /** Each message counts once, however often its request was repeated. */
  async #checkSignals(): Promise<void> {
    const store = this.cluster.world.open();
    const listed: unknown[] = [];
    for (const { spec } of this.#runs) {
      const left = await readSignals(store, spec.threadId);
      const { unhandledSignals } = await readUnhandledSignals(store, (await store.getRun(spec.runId))!);
      if ((unhandledSignals?.[0]?.count ?? 0) !== left.length) this.sim.reportProblem(`${spec.runId} hides a signal`);
      listed.push(...left.map(({ payload }) => payload));
    }
    for (const [message, tries] of this.#tries) {
      const count = (this.#takers.get(message)?.size ?? 0) + listed.filter((each) => each === message).length;
      if (count !== 1)
        this.sim.reportProblem(`message ${message} was sent ${tries} times, and is handled or listed ${count} times`);
    }
  }
}
