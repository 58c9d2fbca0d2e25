/** When a worker is lost, a reader gets every committed event once, and uncommitted events are retracted. */
import { expect, test } from "vitest";
import { Annotation, END, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import type { RunEvent } from "../../../../src/run/events/run-event.ts";
import type { RunSettings } from "../../../../src/run/request/run-settings.ts";
import { decodeValue, encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { collectEvents, TestCluster } from "../../../unit/cluster/test-cluster.ts";

/** Counts to ten, and awaits the callback in each step. */
function counter(onStep: (n: number, ctx: NodeContext) => unknown) {
  return new StateGraph({ n: Annotation<number> })
    .addNode("step", async ({ n = 0 }, ctx) => {
      ctx.stream(`${n + 1} by ${ctx.attempt}`);
      await onStep(n + 1, ctx);
      return { n: n + 1 };
    })
    .addEdge(START, "step")
    .addConditionalEdges("step", ({ n }) => (n < 10 ? "step" : END))
    .plan({ name: "counter" });
}

const settings = (runSettings: RunSettings) => ({ settings: encodeValue(runSettings) });

/** Returns the steps that remain after a reader applies all retractions. */
function stepsAfterRetractions(events: readonly RunEvent[]): number[] {
  let remaining: { readonly seq: number; readonly n: number; readonly epoch: number }[] = [];
  for (const { kind, seq, data, epoch } of events) {
    if (kind === "retract") {
      const { after } = decodeValue(data) as { after?: number };
      if (after !== undefined) remaining = remaining.filter((entry) => entry.seq <= after);
    } else if (kind === "updates") remaining.push({ seq, epoch, n: (decodeValue(data) as { n: number }).n });
  }
  return remaining.map(({ n }) => n);
}

const describeEvents = (events: readonly RunEvent[]) => events.map(({ kind, attempt }) => `${kind} ${attempt}`);
const oneToTen = Array.from({ length: 10 }, (_, index) => index + 1);

/** Kills w0 in step 7 and finishes the run on w1. The callback runs at the start of step 4. */
async function killWorkerInStepSeven(runSettings: RunSettings, onStepFour: (cluster: TestCluster) => void) {
  let reached = 0;
  const cluster = new TestCluster(
    counter(async (n, { attempt }) => {
      if (attempt > 1) return undefined;
      reached = n;
      if (n === 4) onStepFour(cluster);
      return n === 7 ? await new Promise(() => {}) : undefined;
    }),
  );
  const { proc } = await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const request = cluster.request({ events: ["updates", "custom"], ...settings(runSettings) });
  const handle = await cluster.settle(coordinator.start(request));
  const events = collectEvents(handle);
  await cluster.until(() => reached === 7);
  await cluster.advance(100);
  await cluster.addWorker("w1");
  coordinator.addWorker("w1");
  await cluster.advance(500);
  proc.kill();
  cluster.cutLinks();
  expect((await cluster.settle(handle.end)).status).toBe("succeeded");
  await cluster.advance(100);
  return { events, stage: cluster };
}

test("sync: streams each step once and retracts the lost attempt's custom events", async () => {
  const { events } = await killWorkerInStepSeven({}, () => {});
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  expect(events.filter(({ kind }) => kind === "updates")).toHaveLength(10);
  const retracts = events.filter(({ kind }) => kind === "retract").map(({ data }) => decodeValue(data));
  expect(retracts).toEqual([{ attempt: 1 }]);
  expect(describeEvents(events).lastIndexOf("custom 1")).toBeLessThan(describeEvents(events).indexOf("retract 1"));
});

test("async: retracts and repeats lost steps, but not stored ones", async () => {
  const { events, stage: cluster } = await killWorkerInStepSeven({ durability: "async" }, (cluster) =>
    cluster.world.outage({ name: "w0" } as never, 1_000_000),
  );
  const claimed = cluster.runState().claimSeq!;
  expect(claimed).toBeGreaterThan(0);
  expect(claimed).toBeLessThan(7);
  const retracts = events.filter(({ kind }) => kind === "retract").map(({ data }) => decodeValue(data));
  expect(retracts).toEqual([{ attempt: 1 }, { attempt: 1, after: claimed }]);
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  const stored = events.filter(({ kind, seq }) => kind === "updates" && seq <= claimed).map(({ seq }) => seq);
  expect(new Set(stored).size).toBe(stored.length);
});

test("exit: retracts the whole lost attempt and streams again from the start", async () => {
  const { events, stage: cluster } = await killWorkerInStepSeven({ durability: "exit" }, () => {});
  expect(cluster.runState().claimSeq).toBe(0);
  const retracts = events.filter(({ kind }) => kind === "retract").map(({ data }) => decodeValue(data));
  expect(retracts).toEqual([{ attempt: 1 }, { attempt: 1, after: 0 }]);
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  expect(events.filter(({ kind }) => kind === "updates")).toHaveLength(16);
});

test("async: replays events missed during a disconnect once they are stored", async () => {
  let release = () => {};
  const cluster = new TestCluster(
    counter((n) =>
      n === 5 || n === 8
        ? new Promise<void>((resolve) => {
            release = resolve;
          })
        : undefined,
    ),
  );
  const { proc } = await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const request = cluster.request({ events: ["updates"], ...settings({ durability: "async" }) });
  const handle = await cluster.settle(coordinator.start(request));
  const events = collectEvents(handle);
  await cluster.until(() => stepsAfterRetractions(events).length === 4);
  await cluster.advance(100);
  cluster.world.outage(proc, 500);
  cluster.cutLinks();
  release();
  await cluster.advance(50);
  release();
  expect((await cluster.settle(handle.end)).status).toBe("succeeded");
  await cluster.advance(100);
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  expect(events.map(({ kind, seq }) => `${kind} ${seq}`)).toEqual(oneToTen.map((n) => `updates ${n + 1}`));
  expect(cluster.runState().attempt).toBe(1);
});

test("exit: fails the stream after a disconnect, because missed events cannot be replayed", async () => {
  let release = () => {};
  const cluster = new TestCluster(
    counter((n) =>
      n === 5
        ? new Promise<void>((resolve) => {
            release = resolve;
          })
        : undefined,
    ),
  );
  await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const request = cluster.request({ events: ["updates"], ...settings({ durability: "exit" }) });
  const handle = await cluster.settle(coordinator.start(request));
  const reading = (async () => {
    for await (const _ of handle.events);
  })();
  reading.catch(() => undefined);
  await cluster.advance(200);
  cluster.cutLinks();
  await cluster.advance(500);
  release();
  expect((await cluster.settle(handle.end)).status).toBe("succeeded");
  await expect(cluster.settle(reading)).rejects.toMatchObject({
    code: "Unavailable",
    message: mentioning("durability", "exit"),
  });
});

test("replays each missed subgraph commit exactly once after a hand-off", async () => {
  let gate = () => {};
  const state = () => ({ n: Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 }) });
  const inner = new StateGraph(state())
    .addNode("one", () => ({ n: 1 }))
    .addNode("two", async (_state, ctx) => {
      // Waits for the test to cut the link, so that the reader misses this step's commit.
      if (ctx.attempt === 1) {
        await new Promise<void>((resolve) => {
          gate = resolve;
        });
      }
      return { n: 2 };
    })
    .addNode("three", (_state, ctx) => (ctx.attempt === 1 ? new Promise<never>(() => {}) : { n: 3 }))
    .addEdge(START, "one")
    .addEdge("one", "two")
    .addEdge("two", "three")
    .compile({ name: "inner" });
  const plan = new StateGraph(state())
    .addNode("inner", inner)
    .addNode("after", () => ({ n: 100 }))
    .addEdge(START, "inner")
    .addEdge("inner", "after")
    .plan({ name: "outer" });
  const cluster = new TestCluster(plan);
  const { proc } = await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const kinds = ["updates", "values", "checkpoints"] as const;
  const request = cluster.request({ events: kinds, ...settings({ subgraphs: true }) });
  const handle = await cluster.settle(coordinator.start(request));
  const events = collectEvents(handle);
  await cluster.until(() => events.length >= 4);
  await cluster.advance(100);
  cluster.world.unreachable.add("w0");
  cluster.cutLinks();
  await cluster.advance(20);
  gate();
  await cluster.advance(200);
  proc.kill();
  await cluster.addWorker("w1");
  coordinator.addWorker("w1");
  expect((await cluster.settle(handle.end)).status).toBe("succeeded");
  await cluster.advance(100);
  const eventsOfKind = (kind: string) =>
    events
      .filter((event) => event.kind === kind)
      .map(({ ns, node, seq }) => `${seq} ${ns === "" ? "" : "inner/"}${node}`);
  expect(eventsOfKind("updates")).toEqual(["3 inner/one", "4 inner/two", "5 inner/three", "6 inner", "7 after"]);
  expect(eventsOfKind("values").map((entry) => entry.split(" ")[0])).toEqual(["1", "2", "3", "4", "5", "6", "7"]);
  expect(eventsOfKind("checkpoints")).toEqual(eventsOfKind("values"));
  const [replayed] = events.filter(({ kind, seq }) => kind === "checkpoints" && seq === 4);
  expect(decodeValue(replayed!.data)).toEqual({
    checkpointId: "r.2",
    parentId: "r.1",
    step: 2,
    source: "loop",
    next: ["three"],
    sends: [],
    values: { n: 3 },
  });
});
