/** Sleeps, deadlines and signals on a simulated cluster whose processes crash and freeze and whose store fails. */
import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { decodeMessages, type StoredSignal } from "../../../src/storage/waits/messages/stored-messages.ts";
import { generator, pickSeeds } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";

const threadIds = ["a", "b", "c", "d"];
const payloads = [1, 2, 3];
const waitMs = 3_000;

const plan = new StateGraph({
  startedMs: Annotation<number>(),
  sleptMs: Annotation<number>(),
  received: Annotation<unknown[]>(),
  answer: Annotation<string>(),
})
  .addNode("begin", (_, ctx) => ({ startedMs: ctx.ports.clock.wallMs() }))
  .addNode("nap", async ({ startedMs }, ctx) => {
    await ctx.sleep(waitMs);
    return { sleptMs: ctx.ports.clock.wallMs() - startedMs };
  })
  .addNode("listen", async (_, ctx) => {
    // The first wait has no timeout, so a lost wake-up would hang the thread. The others race their timeouts.
    const received = [await ctx.waitForSignal("tick")];
    while (received.length < payloads.length) received.push(await ctx.waitForSignal("tick", { timeoutMs: waitMs }));
    return { received: received.filter((payload) => payload !== undefined) };
  })
  .addNode("ask", (_, ctx) => ({ answer: ctx.interrupt("ok?", { timeoutMs: waitMs, onTimeout: "expired" }) }))
  .addEdge(START, "begin")
  .addEdge("begin", "nap")
  .addEdge("begin", "listen")
  .addEdge(["nap", "listen"], "ask")
  .plan({ name: "waits" });

/** Sleeps between two log entries, so that overlapping, repeated or lost jobs show in the log. */
const jobs = new StateGraph({
  job: Annotation<number>(),
  log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
})
  .addNode("open", ({ job }) => ({ log: [`open ${job}`] }))
  .addNode("close", async ({ job }, ctx) => {
    for (let naps = 0; naps < job % 3; naps++) await ctx.sleep(waitMs / 2);
    return { log: [`close ${job}`] };
  })
  .addEdge(START, "open")
  .addEdge("open", "close")
  .plan({ name: "jobs" });

const seeds = pickSeeds(10, 100);

test.each(seeds)("every wait ends, and no signal is lost, repeated or reordered (seed %i)", async (seed) => {
  const sim = new Simulator(generator(seed));
  const cluster = new ChaoticCluster(sim, { graphs: [plan, jobs] });
  cluster.checkAtRandomMoments(seed);
  const clients = threadIds.map(async (threadId) => {
    await cluster.call((api) => api.submit({ graph: "waits", runId: threadId, maxAttempts: 100 }));
    for (const payload of payloads) {
      await sim.sleep(sim.between(0, 2 * waitMs));
      await cluster.call((api) => api.signal({ threadId, name: "tick", payload, idempotencyKey: `${payload}` }));
    }
  });
  let isQuiet = false;
  void Promise.all([cluster.runChaos(), ...clients]).then(() => {
    isQuiet = true;
  });
  const outcomes = () =>
    [...cluster.world.store.runs.values()]
      .map(({ state }) => state.status)
      .filter((status) => status !== "interrupted");
  await sim.run(
    () => isQuiet && outcomes().filter((status) => status === "succeeded").length === threadIds.length,
    180_000,
  );

  expect(sim.problems).toEqual([]);
  expect(outcomes()).toEqual(threadIds.map(() => "succeeded"));
  const saver = cluster.world.open();
  for (const threadId of threadIds) {
    const { values } = threadState((await saver.get(threadId, ""))!, false);
    const { sleptMs, received, answer } = values as { sleptMs: number; received: number[]; answer: string };
    const unconsumed = decodeMessages(await saver.waits.readMail(threadId)) as StoredSignal[];
    expect([...received, ...unconsumed.map(({ payload }) => payload)]).toEqual(payloads);
    expect(sleptMs).toBeGreaterThanOrEqual(waitMs);
    expect(answer).toBe("expired");
  }
});

test.each(seeds)("every run behind a sleep gets its turn, once and in order (seed %i)", async (seed) => {
  const sim = new Simulator(generator(seed));
  const cluster = new ChaoticCluster(sim, { graphs: [plan, jobs] });
  cluster.checkAtRandomMoments(seed);
  const [threads, numbers] = [threadIds.slice(0, 2), [1, 2, 3, 4, 5]];
  const clients = threads.map(async (threadId) => {
    for (const job of numbers) {
      const request = { graph: "jobs", threadId, runId: threadId + job, input: { job }, maxAttempts: 100 };
      await cluster.call((api) => api.submit({ ...request, whenBusy: "hold" }));
      await sim.sleep(sim.between(0, waitMs));
    }
  });
  void Promise.all([cluster.runChaos(), ...clients]);
  const outcomes = () => [...cluster.world.store.runs.values()].filter(({ state }) => state.status === "succeeded");
  await sim.run(() => outcomes().length === threads.length * numbers.length, 400_000);

  expect(sim.problems).toEqual([]);
  for (const threadId of threads) {
    const { values } = threadState((await cluster.world.open().get(threadId, ""))!, false);
    expect(values).toMatchObject({ log: numbers.flatMap((job) => [`open ${job}`, `close ${job}`]) });
  }
});
