/** A reader gets every token, or a `gap` event where some are missing (virtual time). */
import { expect, test } from "vitest";
import type { JoinOptions } from "../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

const events = ["custom", "updates"] as const;
const range = (length: number) => Array.from({ length }, (_, index) => index);

/** Serves a graph that streams the numbers below `count`. */
async function serve(count: number, { tokenBytes = 0, pauseMs = 1 } = {}) {
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      for (const index of name === "two" ? range(count) : []) {
        ctx.stream(String(index).padEnd(tokenBytes));
        await cluster.sim.sleep(pauseMs);
      }
    }),
  );
  await cluster.addWorker("w0", { slots: 64 });
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  const submit = (runId: string) => cluster.settle(runs.submit({ graph: "steps", runId, events }));
  return { cluster, runs, submit };
}

async function readTokens(runs: RunsService, runId: string, options: JoinOptions = {}): Promise<(number | string)[]> {
  const tokens: (number | string)[] = [];
  for await (const frame of runs.join(runId, { events, ...options })) {
    if (frame.type === "event" && frame.seq === 0)
      tokens.push(frame.kind === "custom" ? Number(frame.data) : frame.kind);
  }
  return tokens;
}

function expectGapsMarked(tokens: readonly (number | string)[], count: number): void {
  const bounded = [-1, ...tokens.slice(tokens.lastIndexOf("retract") + 1), count];
  const unmarked = bounded.filter((token, index) => {
    const previous = bounded[index - 1];
    return typeof token === "number" && typeof previous === "number" && token !== previous + 1;
  });
  expect(unmarked, tokens.join()).toEqual([]);
}

test("a burst of 500 runs keeps every token", async () => {
  const { cluster, runs } = await serve(5);
  const forAll = <T>(call: (runId: string) => Promise<T>) =>
    cluster.settle(Promise.all(range(500).map((index) => call(`r${index}`))));
  await forAll((runId) => runs.submit({ graph: "steps", runId, events }));
  await forAll((runId) => runs.wait(runId));
  for (const tokens of await forAll((runId) => readTokens(runs, runId))) expect(tokens).toEqual(range(5));
});

test("a reader that joins 40 s into an answer, with fewer kinds, gets all of it", async () => {
  const { cluster, runs, submit } = await serve(2_500, { pauseMs: 20 });
  await submit("r");
  await cluster.advance(40_000);
  expect(await cluster.settle(readTokens(runs, "r", { events: ["custom"] }))).toEqual(range(2_500));
});

test("an answer larger than the buffer starts with a gap", async () => {
  const { cluster, runs, submit } = await serve(10, { tokenBytes: 2_000_000 });
  await submit("r");
  await cluster.settle(runs.wait("r"));
  await cluster.advance(2_000);
  expect(await cluster.settle(readTokens(runs, "r", { events: ["custom"] }))).toEqual(["gap", ...range(10).slice(2)]);
});

test("over the total budget, feeds that were read are evicted before the oldest unread ones", async () => {
  const { cluster, runs, submit } = await serve(7, { tokenBytes: 2_000_000 });
  for (const index of range(11)) {
    await submit(`r${index}`);
    await cluster.settle<unknown>(index === 5 ? readTokens(runs, "r5") : runs.wait(`r${index}`));
  }
  expect(await cluster.settle(readTokens(runs, "r1"))).toEqual(range(7));
  for (const runId of ["r0", "r5"]) expect(await cluster.settle(readTokens(runs, runId))).toEqual(["gap"]);
});

test("an expired buffer is a gap, except to readers of committed events only", async () => {
  const { cluster, runs, submit } = await serve(5);
  await submit("r");
  await cluster.advance(31_000);
  expect(await cluster.settle(readTokens(runs, "r"))).toEqual(["gap"]);
  expect(await cluster.settle(readTokens(runs, "r", { events: ["updates"] }))).toEqual([]);
});

test.each(["a broken worker link", "joining another coordinator"])("tokens lost by %s are marked", async (cause) => {
  let gaps = 0;
  for (let atMs = 0; atMs < 500; atMs += 17) {
    const { cluster, runs, submit } = await serve(40, { pauseMs: 10 });
    await submit("r");
    await cluster.settle(cluster.sim.sleep(atMs));
    const breaks = cause === "a broken worker link";
    if (breaks) cluster.cutLinks();
    const tokens = await cluster.settle(
      readTokens(breaks ? runs : new RunsService(cluster.addCoordinator().coordinator), "r"),
    );
    expectGapsMarked(tokens, 40);
    if (tokens.includes("gap")) gaps++;
  }
  expect(gaps).toBeGreaterThan(10);
});
