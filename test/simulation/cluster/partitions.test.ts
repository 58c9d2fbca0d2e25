/** Network partitions on a simulated cluster: how soon work moves to the processes that can do it, and that none is lost. */
import { describe, expect, test } from "vitest";
import { Annotation, END, entrypoint, START, StateGraph } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { generator, givenSeed, isLong } from "../../support/seed.ts";
import { checkAtRandomMoments } from "./check-at-random-moments.ts";
import {
  coordinatorNames,
  type Host,
  PartitionedCluster,
  type PartitionedClusterOptions,
  workerNames,
} from "./partitioned-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";

const targetMs = 10_000;
const stepMs = 500;
const threadIds = ["a", "b"];
const numbers = [1, 2, 3];

const logged = () =>
  new StateGraph({
    n: Annotation<number>(),
    log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  });
const worksFor = (name: string, ms: number) =>
  logged()
    .addNode("work", (_, ctx) =>
      sleep(ctx.ports.timers, ms, ctx.signal).then(() => ({ log: [`attempt ${ctx.attempt}`] })),
    )
    .addEdge(START, "work")
    .plan({ name });
const [quick, other, slow] = [worksFor("quick", 10), worksFor("other", 10), worksFor("slow", 20_000)];

const leaf = entrypoint("leaf", async (n: number, ctx) => {
  await ctx.sleep(1_000);
  return 2 * n;
});
/** Works, sleeps, runs children, waits for a signal and lets a question expire, and logs each. */
const job = logged()
  .addNode("open", ({ n }, ctx) => sleep(ctx.ports.timers, stepMs, ctx.signal).then(() => ({ log: [`open ${n}`] })))
  .addNode("nap", (_, ctx) => ctx.sleep(2_000).then(() => ({ log: ["slept"] })))
  .addNode("children", async ({ n }, ctx) => ({
    log: [(await Promise.all([n, n + 1].map((input) => ctx.runChild(leaf, input)))).join()],
  }))
  .addNode("listen", async (_, ctx) => ({ log: [`signal ${await ctx.waitForSignal("go")}`] }))
  .addNode("ask", (_, ctx) => ({ log: [ctx.interrupt<string>("ok?", { timeoutMs: 1_000, onTimeout: "expired" })] }))
  .addEdge(START, "open")
  .addEdge("open", "nap")
  .addEdge("nap", "children")
  .addEdge("children", "listen")
  // Held input would replace the question.
  .addConditionalEdges("listen", ({ n }) => (n === numbers.at(-1) ? "ask" : END), ["ask", END])
  .plan({ name: "job" });
const nap = logged()
  .addNode("nap", (_, ctx) => ctx.sleep(20_000).then(() => ({ log: ["slept"] })))
  .addEdge(START, "nap")
  .plan({ name: "nap" });

const approval = logged()
  .addNode("ask", (_, ctx) => ({ log: [ctx.interrupt<string>("ok?", { timeoutMs: 60_000, onTimeout: "expired" })] }))
  .addEdge(START, "ask")
  .plan({ name: "approval" });

const replayed = givenSeed();
const seedsUpTo = (count: number) =>
  replayed === undefined ? Array.from({ length: isLong ? 20 * count : count }, (_, index) => index + 1) : [replayed];

/** Runs `body` in virtual time, on a cluster that has been idle for a random time. */
async function simulate(
  seed: number,
  body: (cluster: PartitionedCluster, sim: Simulator) => Promise<void>,
  options: Partial<PartitionedClusterOptions> = {},
): Promise<void> {
  const sim = new Simulator(generator(seed));
  const { graphs = [quick, slow, nap, approval, job, leaf.plan] } = options;
  const cluster = new PartitionedCluster(sim, { graphs });
  checkAtRandomMoments(cluster.world, () => [...new Set(Object.values(graphs).flat())], seed);
  let isDone = false;
  const done = (async () => {
    await cluster.start();
    await sim.sleep(sim.between(0, 15_000));
    await body(cluster, sim);
  })().finally(() => {
    isDone = true;
  });
  done.catch(() => undefined);
  expect(await sim.run(() => isDone, 900_000), `the scenario ends\n${sim.trace.join("\n")}`).toBe(true);
  await done;
  expect(sim.problems).toEqual([]);
}

/** Returns how long it took for the condition to hold. */
async function timeUntil(sim: Simulator, condition: () => boolean): Promise<number> {
  const startMs = sim.nowMs;
  while (!condition()) await sim.sleep(100);
  return sim.nowMs - startMs;
}

const stateOf = ({ runs }: PartitionedCluster, runId: string) => runs.find(({ spec }) => spec.runId === runId)!.state;
const successes = ({ runs }: PartitionedCluster) => runs.filter(({ state }) => state.status === "succeeded").length;
const hostOf = (cluster: PartitionedCluster, runId: string) =>
  workerNames.find((name) => cluster.workers.get(name)!.id === stateOf(cluster, runId).owner);

describe.each(seedsUpTo(2))("seed %i", (seed) => {
  test("a coordinator that reaches no worker loses its backlog to another, and still answers its callers", () =>
    simulate(seed, async (cluster, sim) => {
      cluster.cut("c0", workerNames, seed % 2 === 0);
      // The large inputs make this a backlog that other coordinators would not normally read.
      const request = { graph: "quick", input: { log: ["x".repeat(20_000)] }, maxAttempts: 1 };
      const runs = await Promise.all(Array.from({ length: 12 }, () => cluster.api("c0").submit(request)));
      const result = cluster.api("c0").wait(runs[0]!.runId);

      expect(await timeUntil(sim, () => successes(cluster) === runs.length)).toBeLessThan(targetMs);
      expect((await result).run.status).toBe("succeeded");
    }));

  test("a sleep ends on time although only a coordinator without workers knows of it", () =>
    simulate(seed, async (cluster, sim) => {
      await cluster.api("c0").submit({ graph: "nap" });
      await sim.sleep(1_000);
      cluster.cut("c0", workerNames);

      expect(await timeUntil(sim, () => successes(cluster) === 1)).toBeLessThan(19_000 + targetMs);
    }));

  test("a coordinator that reaches some workers gives up only the runs that those cannot execute", () =>
    simulate(
      seed,
      async (cluster, sim) => {
        cluster.cut("c0", ["w1"]);
        await cluster.api("c0").submit({ graph: "other", runId: "stranded" });
        for (let n = 0; n < 20; n++) await cluster.api("c0").submit({ graph: "slow", runId: `kept${n}` });

        expect(await timeUntil(sim, () => stateOf(cluster, "stranded").status === "succeeded")).toBeLessThan(targetMs);
        await timeUntil(sim, () => successes(cluster) === 21);
        expect(cluster.runs.filter(({ state }) => state.attempt > 1).map(({ spec }) => spec.runId)).toEqual([
          "stranded",
        ]);
      },
      { graphs: { w0: [slow], w1: [other] } },
    ));

  test("runs stay with their coordinator while no coordinator reaches a worker", () =>
    simulate(seed, async (cluster, sim) => {
      for (const name of coordinatorNames) cluster.cut(name, workerNames);
      await sim.sleep(5_000);
      await cluster.api("c0").submit({ graph: "quick", runId: "r" });
      await sim.sleep(30_000);
      expect(stateOf(cluster, "r")).toMatchObject({ status: "queued", revision: 1 });

      cluster.heal();
      expect(await timeUntil(sim, () => successes(cluster) === 1)).toBeLessThan(targetMs);
    }));

  test.each(["alone", "with its coordinator"])("a worker that is cut from the store %s loses its runs", (company) =>
    simulate(seed, async (cluster, sim) => {
      await cluster.api("c0").submit({ graph: "slow", runId: "r", maxAttempts: company === "alone" ? 1 : 2 });
      await sim.sleep(sim.between(100, 3_000));
      const host = hostOf(cluster, "r")!;
      cluster.cut("store", company === "alone" ? [host] : [host, "c0"], seed % 2 === 0 && company === "alone");

      expect(await timeUntil(sim, () => hostOf(cluster, "r") !== host)).toBeLessThan(targetMs);
      await timeUntil(sim, () => successes(cluster) === 1);
    }),
  );

  test("an idle worker that is cut from the store gets no more runs until it is back", () =>
    simulate(seed, async (cluster, sim) => {
      const submit = (count: number) =>
        Promise.all(Array.from({ length: count }, () => cluster.api("c0").submit({ graph: "quick", maxAttempts: 1 })));
      cluster.cut("w0", ["store"]);
      await submit(6);
      expect(await timeUntil(sim, () => successes(cluster) === 6)).toBeLessThan(targetMs);
      await sim.sleep(30_000);
      await submit(6);
      expect(await timeUntil(sim, () => successes(cluster) === 12)).toBeLessThan(1_000);

      cluster.heal();
      await sim.sleep(5_000);
      const runs = await submit(6);
      await timeUntil(sim, () => successes(cluster) === 18);
      expect(runs.map(({ runId }) => hostOf(cluster, runId))).toContain("w0");
    }));

  test.each<[string, Host[]]>([
    ["the store is down", [...coordinatorNames, ...workerNames]],
    ["no other worker reaches the store", [...workerNames]],
  ])("a task in flight is kept if %s", (_, hosts) =>
    simulate(seed, async (cluster, sim) => {
      const { threadId } = await cluster.api("c0").submit({ graph: "slow", runId: "r" });
      await cluster.api("c0").submit({ graph: "slow" });
      await sim.sleep(1_000);
      cluster.cut("store", hosts);
      await sim.sleep(sim.between(12_000, 25_000));
      cluster.heal();

      expect((await cluster.api("c0").wait("r")).run).toMatchObject({ status: "succeeded", threadId, attempt: 1 });
    }),
  );
});

test("approvals and run timeouts keep to the store's clock, whichever process handles them", () =>
  simulate(1, async (cluster, sim) => {
    const submit = (graph: string, deadlineMs?: number) =>
      coordinatorNames.flatMap((name) =>
        [0, 1].map(() => cluster.api(name).submit({ graph, ...(deadlineMs && { deadlineMs }) })),
      );
    await Promise.all([...submit("approval"), ...submit("slow", 30_000)]);
    await sim.sleep(59_000);
    expect(successes(cluster)).toBe(4);
    await sim.sleep(2_000);
    expect(successes(cluster)).toBe(8);
    expect((await cluster.api("c0").workers()).clockSkewMs).toBeCloseTo(600_000, -2);
  }));

test.each(seedsUpTo(4))("waits, children and held input all finish through random partitions (seed %i)", (seed) =>
  simulate(seed, async (cluster, sim) => {
    const hosts: Host[] = [...coordinatorNames, ...workerNames, "store"];
    /** Repeats a call on random coordinators until one acknowledges it. */
    const call = async (request: (api: ReturnType<PartitionedCluster["api"]>) => Promise<unknown>) => {
      const attempt = () => request(cluster.api(sim.pick(coordinatorNames))).catch(() => undefined);
      while (!(await Promise.race([attempt(), sim.sleep(2_000)]))) await sim.sleep(100);
    };
    const clients = threadIds.map(async (threadId) => {
      for (const n of numbers) {
        const request = { graph: "job", threadId, runId: threadId + n, input: { n }, maxAttempts: 100 };
        await call((api) => api.submit({ ...request, whenBusy: "hold" }));
        await call((api) => api.signal({ threadId, name: "go", payload: n, idempotencyKey: `${n}` }));
        await sim.sleep(sim.between(0, 8_000));
      }
    });
    for (const endMs = sim.nowMs + 60_000; sim.nowMs < endMs; await sim.sleep(sim.between(500, 12_000))) {
      if (sim.chance(0.6)) cluster.heal();
      cluster.cut(
        sim.pick(hosts),
        hosts.filter(() => sim.chance(0.6)),
        sim.chance(0.3),
      );
    }
    cluster.heal();
    // One coordinator and one worker stay useless for good, so the others must finish everything.
    cluster.cut(sim.pick(coordinatorNames), workerNames);
    cluster.cut(sim.pick(workerNames), ["store"]);
    await Promise.all(clients);
    await timeUntil(sim, () => successes(cluster) === threadIds.length * numbers.length * 3);

    const log = numbers
      .flatMap((n) => [`open ${n}`, "slept", `${2 * n},${2 * n + 2}`, `signal ${n}`])
      .concat("expired");
    for (const threadId of threadIds)
      expect(threadState((await cluster.world.open().get(threadId, ""))!, false).values).toMatchObject({ log });
  }),
);
