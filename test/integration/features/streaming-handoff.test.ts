/** When a worker is lost, a reader gets every committed event once, and uncommitted events are retracted. */
import { expect, test } from "vitest";
import { mentioning } from "./helpers.ts";
import { Annotation, decodeValue, END, encodeValue, type NodeContext, START, StateGraph } from "../../../src/mod.ts";
import type { RunEvent } from "../../../src/run/events/run-event.ts";
import type { RunSettings } from "../../../src/run/request/run-settings.ts";
import { collectEvents, TestCluster } from "../../unit/cluster/test-cluster.ts";

/** Counts to ten, and awaits the callback in each step. */
function counter(at: (n: number, ctx: NodeContext) => unknown) {
  return new StateGraph({ n: Annotation<number> })
    .addNode("step", async ({ n = 0 }, ctx) => {
      ctx.stream(`${n + 1} by ${ctx.attempt}`);
      await at(n + 1, ctx);
      return { n: n + 1 };
    })
    .addEdge(START, "step")
    .addConditionalEdges("step", ({ n }) => (n < 10 ? "step" : END))
    .plan({ name: "counter" });
}

const settings = (given: RunSettings) => ({ settings: encodeValue(given) });

/** Returns the steps that remain after a reader applies all retractions. */
function stepsAfterRetractions(events: readonly RunEvent[]): number[] {
  let kept: { readonly seq: number; readonly n: number; readonly epoch: number }[] = [];
  for (const { kind, seq, data, epoch } of events) {
    if (kind === "retract") {
      const { after } = decodeValue(data) as { after?: number };
      if (after !== undefined) kept = kept.filter((one) => one.seq <= after);
    } else if (kind === "updates") kept.push({ seq, epoch, n: (decodeValue(data) as { n: number }).n });
  }
  return kept.map(({ n }) => n);
}

const told = (events: readonly RunEvent[]) => events.map(({ kind, attempt }) => `${kind} ${attempt}`);
const oneToTen = Array.from({ length: 10 }, (_, index) => index + 1);

/** Kills w0 in step 7 and finishes the run on w1. The callback runs at the start of step 4. */
async function lostAtSeven(given: RunSettings, before: (stage: TestCluster) => void) {
  let reached = 0;
  const stage = new TestCluster(
    counter(async (n, { attempt }) => {
      if (attempt > 1) return undefined;
      reached = n;
      if (n === 4) before(stage);
      return n === 7 ? await new Promise(() => {}) : undefined;
    }),
  );
  const { proc } = await stage.addWorker("w0");
  const { coordinator } = stage.addCoordinator();
  const request = stage.request({ events: ["updates", "custom"], ...settings(given) });
  const handle = await stage.settle(coordinator.start(request));
  const events = collectEvents(handle);
  await stage.until(() => reached === 7);
  await stage.until(() => false, 100);
  await stage.addWorker("w1");
  coordinator.addWorker("w1");
  await stage.until(() => false, 500);
  proc.kill();
  stage.cutLinks();
  expect((await stage.settle(handle.end)).status).toBe("succeeded");
  await stage.until(() => false, 100);
  return { events, stage };
}

test("sync: streams each step once and retracts the lost attempt's custom events", async () => {
  const { events } = await lostAtSeven({}, () => {});
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  expect(events.filter(({ kind }) => kind === "updates")).toHaveLength(10);
  const retracts = events.filter(({ kind }) => kind === "retract").map(({ data }) => decodeValue(data));
  expect(retracts).toEqual([{ attempt: 1 }]);
  expect(told(events).lastIndexOf("custom 1")).toBeLessThan(told(events).indexOf("retract 1"));
});

test("async: retracts and repeats lost steps, but not stored ones", async () => {
  const { events, stage } = await lostAtSeven({ durability: "async" }, (world) =>
    world.world.outage({ name: "w0" } as never, 1_000_000),
  );
  const claimed = stage.runState().claimSeq!;
  expect(claimed).toBeGreaterThan(0);
  expect(claimed).toBeLessThan(7);
  const retracts = events.filter(({ kind }) => kind === "retract").map(({ data }) => decodeValue(data));
  expect(retracts).toEqual([{ attempt: 1 }, { attempt: 1, after: claimed }]);
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  const stored = events.filter(({ kind, seq }) => kind === "updates" && seq <= claimed).map(({ seq }) => seq);
  expect(new Set(stored).size).toBe(stored.length);
});

test("exit: retracts the whole lost attempt and streams again from the start", async () => {
  const { events, stage } = await lostAtSeven({ durability: "exit" }, () => {});
  expect(stage.runState().claimSeq).toBe(0);
  const retracts = events.filter(({ kind }) => kind === "retract").map(({ data }) => decodeValue(data));
  expect(retracts).toEqual([{ attempt: 1 }, { attempt: 1, after: 0 }]);
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  expect(events.filter(({ kind }) => kind === "updates")).toHaveLength(16);
});

test("async: replays events missed during a disconnect once they are stored", async () => {
  let go = () => {};
  const stage = new TestCluster(
    counter((n) =>
      n === 5 || n === 8
        ? new Promise<void>((resolve) => {
            go = resolve;
          })
        : undefined,
    ),
  );
  const { proc } = await stage.addWorker("w0");
  const { coordinator } = stage.addCoordinator();
  const request = stage.request({ events: ["updates"], ...settings({ durability: "async" }) });
  const handle = await stage.settle(coordinator.start(request));
  const events = collectEvents(handle);
  await stage.until(() => stepsAfterRetractions(events).length === 4);
  await stage.until(() => false, 100);
  stage.world.outage(proc, 500);
  stage.cutLinks();
  go();
  await stage.until(() => false, 50);
  go();
  expect((await stage.settle(handle.end)).status).toBe("succeeded");
  await stage.until(() => false, 100);
  expect(stepsAfterRetractions(events)).toEqual(oneToTen);
  expect(events.map(({ kind, seq }) => `${kind} ${seq}`)).toEqual(oneToTen.map((n) => `updates ${n + 1}`));
  expect(stage.runState().attempt).toBe(1);
});

test("exit: fails the stream after a disconnect, because missed events cannot be replayed", async () => {
  let go = () => {};
  const stage = new TestCluster(
    counter((n) =>
      n === 5
        ? new Promise<void>((resolve) => {
            go = resolve;
          })
        : undefined,
    ),
  );
  await stage.addWorker("w0");
  const { coordinator } = stage.addCoordinator();
  const request = stage.request({ events: ["updates"], ...settings({ durability: "exit" }) });
  const handle = await stage.settle(coordinator.start(request));
  const reading = (async () => {
    for await (const _ of handle.events);
  })();
  reading.catch(() => undefined);
  await stage.until(() => false, 200);
  stage.cutLinks();
  await stage.until(() => false, 500);
  go();
  expect((await stage.settle(handle.end)).status).toBe("succeeded");
  await expect(stage.settle(reading)).rejects.toMatchObject({ code: "Unavailable", message: mentioning("durability", "exit") });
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
  const stage = new TestCluster(plan);
  const { proc } = await stage.addWorker("w0");
  const { coordinator } = stage.addCoordinator();
  const kinds = ["updates", "values", "checkpoints"] as const;
  const request = stage.request({ events: kinds, ...settings({ subgraphs: true }) });
  const handle = await stage.settle(coordinator.start(request));
  const events = collectEvents(handle);
  await stage.until(() => events.length >= 4);
  await stage.until(() => false, 100);
  stage.world.refuse.add("w0");
  stage.cutLinks();
  await stage.until(() => false, 20);
  gate();
  await stage.until(() => false, 200);
  proc.kill();
  await stage.addWorker("w1");
  coordinator.addWorker("w1");
  expect((await stage.settle(handle.end)).status).toBe("succeeded");
  await stage.until(() => false, 100);
  const of = (kind: string) =>
    events
      .filter((event) => event.kind === kind)
      .map(({ ns, node, seq }) => `${seq} ${ns === "" ? "" : "inner/"}${node}`);
  expect(of("updates")).toEqual(["3 inner/one", "4 inner/two", "5 inner/three", "6 inner", "7 after"]);
  expect(of("values").map((one) => one.split(" ")[0])).toEqual(["1", "2", "3", "4", "5", "6", "7"]);
  expect(of("checkpoints")).toEqual(of("values"));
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
