/** A limit serves a backlog in the same order and size, whichever processes die while it does. */
import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { workflow } from "../../../../src/mod.ts";
import { priorities } from "../../../../src/run/run-record.ts";
import { generator, givenSeed, isLong } from "../../../support/seed.ts";
import { ChaoticCluster } from "../chaotic-cluster.ts";
import { Simulator } from "../simulated-cluster.ts";

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 20 : 1 }, (_, index) => index + 1) : [replayed];
const cases = seeds.flatMap((seed) => [false, true].map((hasFaults) => ({ seed, hasFaults })));
const maxWaiting = 120;

test.each(cases)(
  "priorities share permits 64:8:1, then queue keys take turns, then age decides (seed $seed, faults: $hasFaults)",
  async ({ seed, hasFaults }) => {
    const sim = new Simulator(generator(seed));
    const started = new Set<string>();
    const job = workflow({ name: "job", concurrency: { limit: 1, maxWaiting } }, async (id: string, ctx) => {
      if (id === "holder") await ctx.waitForSignal("go");
      else await ctx.task("start", () => void started.add(id));
    });
    const cluster = new ChaoticCluster(sim, { graphs: [job.plan], withCode: ["c0", "c1"], queue: { max: 4 } });
    const backlog = priorities.flatMap((priority, rank) =>
      Array.from({ length: [80, 16, 4][rank]! }, (_, index) => {
        const key = index % 4 === 0 ? "small" : "large";
        return { priority, key, runId: `${priority} ${key} ${String(index).padStart(2, "0")}` };
      }),
    );
    let accepted = backlog.length;
    let refusal: unknown;
    const submit = (request: { runId: string }) =>
      cluster.call((api) =>
        api.submit({ graph: "job", input: request.runId, maxAttempts: 100, ...request }).catch((thrown: unknown) => {
          if (!AgentmaticError.is(thrown, "ResourceExhausted")) throw thrown;
          refusal = thrown;
        }),
      );
    let isOver = false;
    const played = (async () => {
      cluster.startAll();
      for (const request of [{ runId: "holder" }, ...backlog]) await submit(request);
      // The backlog exceeds `queue.max` many times over.
      expect(refusal).toBeUndefined();
      while (!refusal && accepted < 2 * maxWaiting)
        await submit({ ...backlog.at(-1)!, runId: `low large x${accepted++}` });
      await cluster.call((api) => api.signal({ threadId: "holder", name: "go", idempotencyKey: "go" }));
      if (hasFaults) await cluster.runChaos();
      while (started.size < accepted - 1) await sim.sleep(1_000);
    })().finally(() => {
      isOver = true;
    });
    expect(await sim.run(() => isOver, 600_000)).toBe(true);
    await played;
    expect(sim.problems).toEqual([]);
    expect(Math.abs(accepted - maxWaiting)).toBeLessThan(maxWaiting / 10);
    const startedAs = (prefix: string, among = [...started]) => among.filter((id) => id.startsWith(prefix));
    // A crash can make a priority or a queue key use up a turn for a run that has started already.
    const maxLostTurns = hasFaults ? 2 : 0;
    const [high, normal, low] = priorities.map((priority) => startedAs(priority, [...started].slice(0, 73)).length);
    expect([high! - 64, normal! - 8, low! - 1].map(Math.abs).filter((error) => error > maxLostTurns)).toEqual([]);
    expect(low).toBeGreaterThan(0);
    // By age alone, only 10 of these would have started.
    const smallTurns = startedAs("high small", startedAs("high").slice(0, 40)).length;
    expect(smallTurns).toBeGreaterThanOrEqual(20 - maxLostTurns);
    expect(smallTurns).toBeLessThanOrEqual(20);
    for (const group of ["high small", "high large", "normal small", "normal large", "low small", "low large"])
      expect(startedAs(group)).toEqual(startedAs(group).toSorted());
  },
);
