/** A small cluster in virtual time. Faults occur only when a test injects them. */
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import type { CoordinatorOptions } from "../../../src/cluster/coordinator/options.ts";
import { Worker, type WorkerOptions } from "../../../src/cluster/worker/worker.ts";
import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import type { NodeContext } from "../../../src/engine/graph/nodes/node-context.ts";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";
import type { RunEvent } from "../../../src/run/events/run-event.ts";
import type { RunHandle, RunRequest } from "../../../src/run/runner-interface.ts";
import type { NewRun } from "../../../src/run/worker-protocol-types.ts";
import { loadRecordsApi } from "../../../src/server/runs-service/data/data-api.ts";
import { decodeValue, encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { SimCluster, SimProcess, Simulator } from "../../simulation/cluster/simulated-cluster.ts";
import { generator } from "../../support/seed.ts";

// Virtual time does not wait for an import.
await loadRecordsApi();

export const listChannel = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

/** Builds a request to execute the `steps` graph directly on a worker. */
export function newRun(runId: string): NewRun {
  const context = { correlationId: "" };
  return { type: "new", runId, threadId: "t", graph: "steps", input: {}, context, maxSteps: 0, events: [] };
}

/** Builds a chain of the nodes "one", "two" and "three", each of which awaits `onStep`. */
export function stepsGraph(onStep: (name: string, ctx: NodeContext) => unknown): Plan {
  const node = (name: string) => async (_s: unknown, ctx: NodeContext) => {
    await onStep(name, ctx);
    return { log: [name] };
  };
  return new StateGraph({ log: listChannel() })
    .addNode("one", node("one"))
    .addNode("two", node("two"))
    .addNode("three", node("three"))
    .addEdge(START, "one")
    .addEdge("one", "two")
    .addEdge("two", "three")
    .plan({ name: "steps" });
}

export class TestCluster {
  readonly sim: Simulator = new Simulator(generator(1));
  readonly world: SimCluster = new SimCluster(this.sim);
  readonly plan: Plan;
  readonly addresses: string[] = [];

  constructor(plan: Plan) {
    this.plan = plan;
  }

  async addWorker(
    address: string,
    options: Partial<WorkerOptions> = {},
  ): Promise<{ worker: Worker; proc: SimProcess }> {
    const proc = new SimProcess(this.sim, address);
    const worker = new Worker({
      graphs: [this.plan],
      saver: this.world.saver(proc),
      ports: proc.ports,
      heartbeatMs: 500,
      leaseMs: 2_250,
      ...options,
    });
    await this.settle(worker.start());
    this.world.endpoints.set(address, { endpoint: worker.endpoint, proc });
    if (!this.addresses.includes(address)) this.addresses.push(address);
    return { worker, proc };
  }

  addCoordinator(options: Partial<CoordinatorOptions> = {}): { coordinator: CoordinatorCore; proc: SimProcess } {
    const proc = new SimProcess(this.sim, "coordinator");
    const coordinator = new CoordinatorCore({
      saver: this.world.saver(proc),
      dialer: this.world.dialer(proc),
      workers: this.addresses,
      ports: proc.ports,
      heartbeatTimeoutMs: 1_500,
      takeoverMs: 3_000,
      ...options,
    });
    return { coordinator, proc };
  }

  request(fields: Partial<RunRequest> = {}): RunRequest {
    return {
      runId: "r",
      threadId: "t",
      graph: { name: this.plan.name, version: this.plan.version },
      kind: "input",
      input: encodeValue({}),
      maxSteps: 25,
      events: [],
      ...fields,
    };
  }

  /** Advances virtual time until the promise settles, and throws if that takes longer than `limitMs`. */
  async settle<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    let isSettled = false;
    const markSettled = () => {
      isSettled = true;
    };
    promise.then(markSettled, markSettled);
    // Yield to the real event loop, so that work outside the simulator, such as hashing, can finish.
    for (let i = 0; i < 200 && !isSettled; i++) {
      await this.sim.run(() => isSettled, limitMs / 200);
      await new Promise((resolve) => setTimeout(resolve, i < 20 ? 0 : 1));
    }
    if (!isSettled) throw new Error(`The promise did not settle within ${limitMs} ms of virtual time`);
    return await promise;
  }

  until(condition: () => boolean, limitMs = 60_000): Promise<boolean> {
    return this.sim.run(condition, limitMs);
  }

  async advance(ms: number): Promise<void> {
    await this.sim.run(() => false, ms);
  }

  runState(runId = "r") {
    return this.world.store.runs.get(runId)!.state;
  }

  cutLinks(): void {
    for (const link of this.world.links) link.cut();
  }
}

export function collectEvents(handle: RunHandle): RunEvent[] {
  const events: RunEvent[] = [];
  void (async () => {
    for await (const event of handle.events) events.push(event);
  })().catch(() => undefined);
  return events;
}

/** Returns the `log` channel of each `values` event, joined with commas. */
export function logs(events: readonly RunEvent[]): string[] {
  return events
    .filter(({ kind }) => kind === "values")
    .map(({ data }) => (decodeValue(data) as { log: string[] }).log.join());
}
