/** A changed agent is rolled forward and back under load, on Postgres and all three runtimes, with a poison run. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { Coordinator } from "../../../../adapters/cluster/mod.ts";
import { Command, type InvokeConfig } from "../../../../src/mod.ts";
import { type AgentMessage, textOf } from "../../../../src/sdk/agent/messages.ts";
import { bundled } from "../../../support/bundle.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { bindGraph } from "../support/bind-graph.ts";
import { Cluster, type WorkerProcess } from "../support/cluster.ts";
import { LoadGenerator } from "../support/load-generator.ts";
import { createSupport, poisonOrder, type Release, releaseVariable } from "./rollout-graphs.ts";

const lanes = isLong ? 6 : 3;
const timeoutMs = 60_000;
const releases = { 1: createSupport(1), 2: createSupport(2) };

test("no healthy run is lost, stranded or dead, no state is dropped, and no refund skips its approval", async () => {
  await using cluster = await Cluster.open("postgres");
  const pods = runtimes().map((runtime) => new Pod(cluster, runtime, 1));
  const coordinator = cluster.coordinator(await Promise.all(pods.map((pod) => pod.address())), { takeoverMs: 2_000 });
  await cluster.ready(coordinator, pods.length);
  const app = new Application(cluster, coordinator);
  const load = new LoadGenerator(lanes, (order) => app.refund(order.split("-")[0]!, order));

  /** Replaces one pod after the other, while a run of the outgoing release outlasts all of its workers. */
  const rollTo = async (release: Release) => {
    const slowId = `slow-${app.release}`;
    const gate = join(cluster.folder, slowId);
    const slow = app.refund(slowId, slowId, { context: { gate } });
    // The replacements start together to save time, and join the cluster one by one.
    const pairs = pods.slice(-runtimes().length).map((old) => ({ old, next: new Pod(cluster, old.runtime, release) }));
    pods.push(...pairs.map(({ next }) => next));
    for (const { old, next } of pairs) {
      const address = await next.address();
      coordinator.addWorker(address);
      await until(() => coordinator.workers().some((worker) => worker.address === address && worker.healthy), {
        what: "the new worker",
        timeoutMs,
      });
      app.release = release;
      await old.stop();
    }
    writeFileSync(gate, "");
    await slow;
    expect((await cluster.saver.getRun(slowId))?.state.history).toContainEqual(
      expect.objectContaining({ reason: "moved" }),
    );
    const target = cluster.accepted.length + 2 * lanes;
    await until(() => cluster.accepted.length >= target, { what: `traffic on release ${release}`, timeoutMs });
  };

  try {
    const poison = app
      .graph(1)
      .invoke(userMessage(poisonOrder), { threadId: poisonOrder, maxAttempts: 2 })
      .catch((error: unknown) => error);
    await rollTo(2);
    await rollTo(1);
    expect(await poison).toMatchObject({ code: "DeadLettered" });
    await load.stop();
  } finally {
    await Promise.all(pods.map((pod) => pod.stop()));
  }

  const records = await Promise.all(cluster.accepted.map((runId) => cluster.saver.getRun(runId)));
  expect(new Set(records.map((record) => record?.state.status))).toEqual(new Set(["succeeded"]));
  expect(app.approvals).toBeGreaterThan(0);
  for (const [threadId, { orders, receipts }] of app.threads) {
    const { values } = (await app.graph(2).getState({ threadId }))!;
    const messages = values.messages as AgentMessage[];
    expect(messages.filter(({ role }) => role === "user").map(textOf)).toEqual(orders);
    expect(messages).toHaveLength(4 * orders.length);
    expect(values.receipts).toEqual([...receipts]);
  }
  expect(app.threads.get("r0")?.receipts.size).toBeGreaterThan(0);
  // A call that was in flight at a crash may repeat, but only under the same idempotency key.
  const effects = cluster.executionLog.lines().filter((line) => line.at === "effect");
  const refunds = new Map(effects.map(({ key, what }) => [key, what.split(": ")[1]]));
  expect([...refunds.values()].sort()).toEqual(app.expectedRefunds.sort());
}, 180_000);

function userMessage(content: string) {
  return { messages: [{ role: "user", content }] };
}

/** Submits refunds with its current release, rejects every second approval request, and notes what to expect. */
class Application {
  release: Release = 1;
  readonly threads = new Map<string, { orders: string[]; receipts: Set<string> }>();
  readonly expectedRefunds: string[] = [];
  approvals = 0;
  readonly #cluster: Cluster;
  readonly #coordinator: Coordinator;

  constructor(cluster: Cluster, coordinator: Coordinator) {
    this.#cluster = cluster;
    this.#coordinator = coordinator;
  }

  graph(release = this.release) {
    return bindGraph(releases[release], this.#coordinator, this.#cluster.saver);
  }

  async refund(threadId: string, order: string, config: InvokeConfig = {}): Promise<void> {
    const thread = this.threads.get(threadId) ?? { orders: [], receipts: new Set() };
    this.threads.set(threadId, thread);
    thread.orders.push(order);
    const invoke = async (input: Command | ReturnType<typeof userMessage>, runId: string) => {
      const result = await this.graph().invoke(input, { ...config, threadId, runId });
      for (const receipt of (result.receipts ?? []) as string[]) thread.receipts.add(receipt);
      return result;
    };
    this.#cluster.accepted.push(order);
    const needsApproval = this.release === 2;
    const { __interrupt__: requests } = await invoke(userMessage(order), order);
    if (needsApproval) expect(requests, order).toHaveLength(1);
    const approved = !requests || this.approvals++ % 2 === 0;
    if (requests) await invoke(new Command({ resume: approved }), `${order}-answer`);
    if (approved) this.expectedRefunds.push(order);
  }
}

/** A worker that restarts on the same address after a crash, as under Kubernetes. */
class Pod {
  readonly runtime: Runtime;
  #worker: Promise<WorkerProcess>;
  #stopping = false;

  constructor(cluster: Cluster, runtime: Runtime, release: Release) {
    this.runtime = runtime;
    const program = bundled("bin/agentmatic-worker.ts");
    const graphs = bundled("test/e2e/cluster/deployments/rollout-graphs.ts");
    const env = { [releaseVariable]: String(release) };
    const start = async (listen: string): Promise<WorkerProcess> => {
      const worker = await cluster.startWorker({ listen, runtime, program, graphs, env, drainMs: 1_500 });
      void worker.child.exited.then(() => {
        if (!this.#stopping) this.#worker = start(worker.address);
      });
      return worker;
    };
    this.#worker = start("127.0.0.1:0");
  }

  async address(): Promise<string> {
    return (await this.#worker).address;
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    const { child } = await this.#worker;
    child.signal("SIGTERM");
    await child.exited;
  }
}
