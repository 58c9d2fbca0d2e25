/** Tests workers that are reached with one call per run, as over `fetch`, in virtual time. */
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Dialer, ExecuteFrame } from "../../../src/run/worker-protocol-types.ts";
import { CallPerRunLink } from "../../../src/server/rpc/worker/call-per-run-link.ts";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { collectEvents, logs, stepsGraph, TestCluster } from "./test-cluster.ts";

const connectionLost = () =>
  new AgentmaticError("Unavailable", "lost", { cause: new ConnectError("lost", Code.Unavailable) });

/** Simulates the network: a call to a dead process fails, and a call to a paused process hangs. */
async function* overNetwork(cluster: TestCluster, worker: SimProcess, frames: AsyncIterator<ExecuteFrame>) {
  for (;;) {
    let next: IteratorResult<ExecuteFrame> | AgentmaticError | undefined;
    frames.next().then(
      (result) => {
        next = result;
      },
      (thrown) => {
        next = AgentmaticError.from(thrown);
      },
    );
    while (!next) {
      await cluster.sim.sleep(1);
      if (!worker.alive) throw connectionLost();
    }
    await worker.whenRunning();
    if (next instanceof AgentmaticError) throw next;
    if (next.done) return;
    yield next.value;
  }
}

/** Creates a coordinator that makes one call per run, and appends each call's address to `executed`. */
function addFetchCoordinator(cluster: TestCluster, executed: string[] = []) {
  const proc = new SimProcess(cluster.sim, "links");
  const dialer: Dialer = {
    dial(address) {
      const remote = cluster.world.dialer(proc).dial(address);
      const liveWorker = () => {
        const worker = cluster.world.endpoints.get(address)?.proc;
        if (!worker?.alive) throw connectionLost();
        return worker;
      };
      const calls = {
        describe: async () => {
          await liveWorker().whenRunning();
          return await remote.describe();
        },
        execute: (...[run, signal]: Parameters<typeof remote.execute>) => {
          executed.push(address);
          return overNetwork(cluster, liveWorker(), remote.execute(run, signal)[Symbol.asyncIterator]());
        },
      };
      const link = new CallPerRunLink(calls, proc.ports);
      return { ...remote, ...calls, link: (inbound, signal) => link.link(inbound, signal) };
    },
  };
  return cluster.addCoordinator({ dialer }).coordinator;
}

test("completes a run and delivers its events in order", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(1_700)));
  await cluster.addWorker("a");
  const executed: string[] = [];
  const run = await cluster.settle(
    addFetchCoordinator(cluster, executed).start(cluster.request({ events: ["values"] })),
  );
  const events = collectEvents(run);
  expect(await cluster.settle(run.end)).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
  expect(executed).toEqual(["a"]);
});

test.each(["dies", "freezes"])(
  "continues on another worker without repeating finished steps when a worker %s",
  async (how) => {
    const ran: string[] = [];
    const cluster: TestCluster = new TestCluster(
      stepsGraph((name) => {
        ran.push(name);
        return cluster.sim.sleep(400);
      }),
    );
    const workers = { a: await cluster.addWorker("a"), b: await cluster.addWorker("b") };
    const executed: string[] = [];
    const run = await cluster.settle(addFetchCoordinator(cluster, executed).start(cluster.request()));
    await cluster.until(() => ran.length === 2);
    const { proc } = workers[executed[0] as "a" | "b"];
    if (how === "dies") proc.kill();
    else proc.pause();
    const fromMs = cluster.sim.nowMs;
    expect(await cluster.settle(run.end)).toMatchObject({ status: "succeeded", attempt: 2 });
    expect(cluster.sim.nowMs - fromMs).toBeLessThan(how === "dies" ? 1_200 : 5_000);
    // The in-flight step may or may not have been committed.
    expect(ran.filter((name) => name !== "two")).toEqual(["one", "three"]);
    expect(new Set(executed)).toEqual(new Set(["a", "b"]));
  },
);

test("queues the runs that exceed a worker's slots", async () => {
  let peakRunning = 0;
  let running = 0;
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async () => {
      peakRunning = Math.max(peakRunning, ++running);
      await cluster.sim.sleep(100);
      running--;
    }),
  );
  await cluster.addWorker("a", { slots: 2 });
  const executed: string[] = [];
  const coordinator = addFetchCoordinator(cluster, executed);
  const runs = ["1", "2", "3", "4", "5"].map((id) => coordinator.start(cluster.request({ runId: id, threadId: id })));
  const ends = await cluster.settle(Promise.all(runs.map(async (run) => (await run).end)));
  expect(ends.map(({ status, attempt }) => `${status} ${attempt}`)).toEqual(Array(5).fill("succeeded 1"));
  expect([peakRunning, executed.length]).toEqual([2, 5]);
});

test("a late subscriber receives the run's events without a second call", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(400)));
  await cluster.addWorker("a");
  const executed: string[] = [];
  const coordinator = addFetchCoordinator(cluster, executed);
  const run = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => cluster.sim.nowMs > 500);
  const events = collectEvents(await cluster.settle(coordinator.join("r", ["values"])));
  await cluster.settle(run.end);
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
  expect(executed).toEqual(["a"]);
});

test("cancels a run through its stored record", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(4_000)));
  await cluster.addWorker("a");
  const coordinator = addFetchCoordinator(cluster);
  const run = await cluster.settle(coordinator.start(cluster.request()));
  await cluster.until(() => cluster.runState().status === "running");
  await cluster.settle(coordinator.cancel("r"));
  expect(await cluster.settle(run.end)).toMatchObject({ status: "cancelled" });
  expect(cluster.sim.nowMs).toBeLessThan(4_000);
});

test("dead-letters a run after maxAttempts calls when each call loses its worker", async () => {
  const cluster: TestCluster = new TestCluster(stepsGraph(() => cluster.sim.sleep(50)));
  await cluster.addWorker("a");
  const executed: string[] = [];
  const coordinator = addFetchCoordinator(cluster, executed);
  cluster.world.onCall = (caller, key) => {
    // The worker crashes on every claim and is replaced.
    if (key !== "claim") return;
    caller.kill();
    void cluster.addWorker("a");
  };
  const run = await cluster.settle(coordinator.start(cluster.request({ maxAttempts: 3 })));
  expect(await cluster.settle(run.end)).toMatchObject({ status: "dead" });
  expect(executed).toHaveLength(3);
});
