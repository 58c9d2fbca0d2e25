/** Tests workers that are reached with one call per run, as over `fetch`, in virtual time. */
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../src/errors.ts";
import { CallPerRunLink } from "../../../src/rpc/worker/call-per-run-link.ts";
import type { Dialer, ExecuteFrame } from "../../../src/run/worker-protocol.ts";
import { SimProcess } from "../../simulation/cluster/simulated-cluster.ts";
import { collectEvents, logs, stepsGraph, TestCluster } from "./test-cluster.ts";

const lost = () => new AgentmaticError("Unavailable", "lost", { cause: new ConnectError("lost", Code.Unavailable) });

/** Simulates the network: a call to a dead process fails, and a call to a paused process hangs. */
async function* overNetwork(stage: TestCluster, worker: SimProcess, frames: AsyncIterator<ExecuteFrame>) {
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
      await stage.sim.sleep(1);
      if (!worker.alive) throw lost();
    }
    await worker.turn();
    if (next instanceof AgentmaticError) throw next;
    if (next.done) return;
    yield next.value;
  }
}

/** Creates a coordinator that makes one call per run, and appends each call's address to `executed`. */
function lead(stage: TestCluster, executed: string[] = []) {
  const proc = new SimProcess(stage.sim, "links");
  const dialer: Dialer = {
    dial(address) {
      const remote = stage.world.dialer(proc).dial(address);
      const near = () => {
        const worker = stage.world.endpoints.get(address)?.proc;
        if (!worker?.alive) throw lost();
        return worker;
      };
      const calls = {
        describe: async () => {
          await near().turn();
          return await remote.describe();
        },
        execute: (...[run, signal]: Parameters<typeof remote.execute>) => {
          executed.push(address);
          return overNetwork(stage, near(), remote.execute(run, signal)[Symbol.asyncIterator]());
        },
      };
      const link = new CallPerRunLink(calls, proc.ports);
      return { ...remote, ...calls, link: (inbound, signal) => link.link(inbound, signal) };
    },
  };
  return stage.lead({ dialer }).coordinator;
}

test("completes a run and delivers its events in order", async () => {
  const stage: TestCluster = new TestCluster(stepsGraph(() => stage.sim.sleep(1_700)));
  await stage.worker("a");
  const executed: string[] = [];
  const run = await stage.do(lead(stage, executed).start(stage.request({ events: ["values"] })));
  const events = collectEvents(run);
  expect(await stage.do(run.end)).toMatchObject({ status: "succeeded", attempt: 1 });
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
  expect(executed).toEqual(["a"]);
});

test.each(["dies", "freezes"])(
  "continues on another worker without repeating finished steps when a worker %s",
  async (how) => {
    const ran: string[] = [];
    const stage: TestCluster = new TestCluster(
      stepsGraph((name) => {
        ran.push(name);
        return stage.sim.sleep(400);
      }),
    );
    const workers = { a: await stage.worker("a"), b: await stage.worker("b") };
    const executed: string[] = [];
    const run = await stage.do(lead(stage, executed).start(stage.request()));
    await stage.until(() => ran.length === 2);
    const { proc } = workers[executed[0] as "a" | "b"];
    if (how === "dies") proc.kill();
    else proc.pause();
    const fromMs = stage.sim.nowMs;
    expect(await stage.do(run.end)).toMatchObject({ status: "succeeded", attempt: 2 });
    expect(stage.sim.nowMs - fromMs).toBeLessThan(how === "dies" ? 1_200 : 5_000);
    // The in-flight step may or may not have been committed.
    expect(ran.filter((name) => name !== "two")).toEqual(["one", "three"]);
    expect(new Set(executed)).toEqual(new Set(["a", "b"]));
  },
);

test("queues the runs that exceed a worker's slots", async () => {
  let most = 0;
  let now = 0;
  const stage: TestCluster = new TestCluster(
    stepsGraph(async () => {
      most = Math.max(most, ++now);
      await stage.sim.sleep(100);
      now--;
    }),
  );
  await stage.worker("a", { slots: 2 });
  const executed: string[] = [];
  const coordinator = lead(stage, executed);
  const runs = ["1", "2", "3", "4", "5"].map((id) => coordinator.start(stage.request({ runId: id, threadId: id })));
  const ends = await stage.do(Promise.all(runs.map(async (run) => (await run).end)));
  expect(ends.map(({ status, attempt }) => `${status} ${attempt}`)).toEqual(Array(5).fill("succeeded 1"));
  expect([most, executed.length]).toEqual([2, 5]);
});

test("a late subscriber receives the run's events without a second call", async () => {
  const stage: TestCluster = new TestCluster(stepsGraph(() => stage.sim.sleep(400)));
  await stage.worker("a");
  const executed: string[] = [];
  const coordinator = lead(stage, executed);
  const run = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => stage.sim.nowMs > 500);
  const events = collectEvents(await stage.do(coordinator.join("r", ["values"])));
  await stage.do(run.end);
  expect(logs(events)).toEqual(["", "one", "one,two", "one,two,three"]);
  expect(executed).toEqual(["a"]);
});

test("cancels a run through its stored record", async () => {
  const stage: TestCluster = new TestCluster(stepsGraph(() => stage.sim.sleep(4_000)));
  await stage.worker("a");
  const coordinator = lead(stage);
  const run = await stage.do(coordinator.start(stage.request()));
  await stage.until(() => stage.record().status === "running");
  await stage.do(coordinator.cancel("r"));
  expect(await stage.do(run.end)).toMatchObject({ status: "cancelled" });
  expect(stage.sim.nowMs).toBeLessThan(4_000);
});

test("dead-letters a run after maxAttempts calls when each call loses its worker", async () => {
  const stage: TestCluster = new TestCluster(stepsGraph(() => stage.sim.sleep(50)));
  await stage.worker("a");
  const executed: string[] = [];
  const coordinator = lead(stage, executed);
  stage.world.onCall = (by, key) => {
    // The worker crashes on every claim and is replaced.
    if (key !== "claim") return;
    by.kill();
    void stage.worker("a");
  };
  const run = await stage.do(coordinator.start(stage.request({ maxAttempts: 3 })));
  expect(await stage.do(run.end)).toMatchObject({ status: "dead" });
  expect(executed).toHaveLength(3);
});
