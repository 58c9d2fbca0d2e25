/** A reader gets every token, or a `gap` event where some are missing (virtual time). */

import { expect, test } from "vitest";
import {
  maxWorkerReplayBytes,
  replayRetentionMs,
} from "../../../../src/cluster/worker/execution/event-log-registry.ts";
import type { JoinOptions } from "../../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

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
  const { worker } = await cluster.addWorker("w0", { slots: 64 });
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  const submit = (runId: string) => cluster.settle(runs.submit({ graph: "steps", runId, events }));
  return { cluster, runs, submit, worker };
}

async function readTokens(runs: RunsService, runId: string, options: JoinOptions = {}): Promise<(number | string)[]> {
  const tokens: (number | string)[] = [];
  for await (const frame of runs.join(runId, { events, ...options })) {
    if (frame.type === "event" && frame.seq === 0)
      tokens.push(frame.kind === "custom" ? Number(frame.data) : frame.kind);
  }
  return tokens;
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
  for (const runId of ["r0", "r5"]) expect((await cluster.settle(readTokens(runs, runId)))[0]).toBe("gap");
});

test("an expired buffer is a gap, except to readers of committed events only", async () => {
  const { cluster, runs, submit } = await serve(5);
  await submit("r");
  await cluster.advance(31_000);
  expect(await cluster.settle(readTokens(runs, "r"))).toEqual(["gap"]);
  expect(await cluster.settle(readTokens(runs, "r", { events: ["updates"] }))).toEqual([]);
});

test.each(["a broken worker link", "joining another coordinator"])("no token is lost by %s", async (cause) => {
  for (let atMs = 0; atMs < 500; atMs += 17) {
    const { cluster, runs, submit } = await serve(40, { pauseMs: 10 });
    await submit("r");
    await cluster.settle(cluster.sim.sleep(atMs));
    const breaks = cause === "a broken worker link";
    if (breaks) cluster.cutLinks();
    const tokens = await cluster.settle(
      readTokens(breaks ? runs : new RunsService(cluster.addCoordinator().coordinator), "r"),
    );
    // If the dispatch itself is lost, the empty first attempt is retracted.
    expect(tokens[0] === "retract" ? tokens.slice(1) : tokens, `after ${atMs} ms`).toEqual(range(40));
  }
});

test("a kind that nobody asked for is a gap only if the run would have emitted it", async () => {
  const { cluster, runs } = await serve(40, { pauseMs: 10 });
  await cluster.settle(runs.submit({ graph: "steps", runId: "r" }));
  await cluster.settle(cluster.sim.sleep(200));
  const [[first, ...rest], messages] = await cluster.settle(
    Promise.all([readTokens(runs, "r"), readTokens(runs, "r", { events: ["messages"] })]),
  );
  expect([first, rest]).toEqual(["gap", range(40).slice(-rest.length)]);
  expect(messages).toEqual([]);
});

test("a worker's logs stay within their total limit, and are freed after the runs", async () => {
  const { cluster, submit, worker } = await serve(7, { tokenBytes: 1_000_000, pauseMs: 100 });
  for (const index of range(12)) await submit(`r${index}`);
  let peakBytes = 0;
  await cluster.until(() => {
    peakBytes = Math.max(peakBytes, worker.eventLogs.bytes);
    return worker.active === 0;
  });
  expect(peakBytes / maxWorkerReplayBytes).toSatisfy((used: number) => used > 0.9 && used <= 1);
  await cluster.advance(replayRetentionMs + 1);
  expect(worker.eventLogs.bytes).toBe(0);
});
