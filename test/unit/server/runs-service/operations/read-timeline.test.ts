/** A run has one record, so its earlier segments and waits are read from what its attempts have stored. In virtual time. */

import { expect, test } from "vitest";
import { z } from "zod";
import { Annotation, MemorySaver, START, StateGraph, workflow } from "../../../../../src/mod.ts";
import type { Timeline } from "../../../../../src/run/api/timeline-and-graph-api.ts";
import { deadState } from "../../../../../src/run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../../src/run/request/build-run-spec.ts";
import { graphRefOf } from "../../../../../src/run/versions/graph-version.ts";
import { encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";
import { virtualPorts } from "../../../../../src/testing/mod.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { inApp } from "../../../../support/in-app.ts";

const minuteMs = 60_000;

async function start<Graphs extends object>(graphs: Graphs) {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const { runs } = await inApp(graphs, saver, ports);
  const settle = <T>(work: Promise<T>) => ports.settle(work, { limitMs: 1_000 * minuteMs });
  const startMs = ports.clock.wallMs();
  const minutes = (atMs: number) => Math.round((atMs - startMs) / minuteMs);
  const timeline = (after?: number) => settle(runs.getTimeline({ runId: "r", after }));
  const outline = ({ segments }: Timeline) => segments.map(({ status, startMs }) => `${minutes(startMs)} ${status}`);
  return { runs, saver, ports, settle, minutes, timeline, outline };
}

const order = workflow("order", async (_input: number, ctx) => {
  await ctx.sleep(10 * minuteMs, { id: "nap" });
  await ctx.interrupt("Ship?", { id: "ship", schema: z.boolean() });
  await ctx.interrupt("Bill?", { id: "bill", schema: z.boolean() });
});

test("each finished wait keeps its start, duration and approver, whatever was refused meanwhile", async () => {
  const { runs, ports, settle, minutes, timeline, outline } = await start({ order });
  const answer = (value: unknown, user: string) =>
    settle(runs.resume({ threadId: "r", answer: value as boolean, context: { user } }));
  await settle(runs.submit({ graph: "order", runId: "r", input: 0, context: { user: "mia" } }));
  await ports.advance(20 * minuteMs);
  await expect(answer("maybe", "eve")).rejects.toThrow(errorWith("InvalidArgument"));
  expect(outline(await timeline())).toEqual(["0 interrupted", "10 interrupted"]);
  expect(await settle(runs.get("r"))).toMatchObject({ attempt: 1, rejection: { code: "InvalidArgument" } });
  await ports.advance(10 * minuteMs);
  await answer(true, "noah");
  await ports.advance(5 * minuteMs);
  await answer(true, "mia");
  await settle(runs.wait("r"));

  const { waits = [] } = await settle(runs.listTasks({ runId: "r", waits: true }));
  const whole = await timeline();

  expect(
    waits.map(({ kind, startMs, durationMs, answer }) => [
      kind,
      minutes(startMs),
      minutes(startMs + durationMs),
      answer?.user,
    ]),
  ).toEqual([
    ["sleep", 0, 10, undefined],
    ["question", 10, 30, "noah"],
    ["question", 30, 35, "mia"],
  ]);
  expect(outline(whole)).toEqual(["0 interrupted", "10 interrupted", "30 interrupted", "35 succeeded"]);
  expect(whole.segments.map(({ answer }) => answer?.user)).toEqual([undefined, undefined, "noah", "mia"]);
  expect(whole.steps.flatMap(({ attempt }) => attempt?.attempt ?? [])).toEqual([1, 1, 1, 1]);
});

test("a run and its child show who has answered while they are still working on the answer", async () => {
  const child = workflow("child", async (_input: number, ctx) => {
    await ctx.interrupt("Pay?");
    await ctx.task("pay", () => new Promise<void>((done) => ctx.ports.timers.after(minuteMs, done)));
  });
  const parent = workflow("parent", (_input: number, ctx) => ctx.runChild(child, 0));
  const { runs, ports, settle } = await start({ parent, child });
  await settle(runs.submit({ graph: "parent", runId: "r", input: 0 }).then(() => runs.wait("r")));
  await settle(runs.resume({ threadId: "r", answer: true, context: { user: "noah" } }));
  await ports.advance(1_000);

  const { children } = await settle(runs.listChildren({ runId: "r" }));

  expect(await settle(runs.get("r"))).toMatchObject({ status: "running", answer: { user: "noah" } });
  expect(children).toMatchObject([{ run: { status: "running", answer: { subject: "noah" } } }]);
});

test("a cancelled pause ends the wait, and is a segment of its own", async () => {
  const { runs, ports, settle, minutes, timeline, outline } = await start({ order });
  await settle(runs.submit({ graph: "order", runId: "r", input: 0 }));
  await ports.advance(3 * minuteMs);
  await settle(runs.cancel("r"));
  await ports.advance(minuteMs);

  const [wait] = (await settle(runs.listTasks({ runId: "r", waits: true }))).waits!;

  expect(outline(await timeline())).toEqual(["0 interrupted", "3 cancelled"]);
  expect([wait!.status, minutes(wait!.startMs + wait!.durationMs)]).toEqual(["stopped", 3]);
});

test("a retry keeps the cancellation of a pause", async () => {
  const { runs, ports, settle, minutes, timeline, outline } = await start({ order });
  await settle(runs.submit({ graph: "order", runId: "r", input: 0 }));
  await ports.advance(3 * minuteMs);
  await settle(runs.cancel("r"));
  await ports.advance(2 * minuteMs);
  await settle(runs.retry("r"));
  await ports.advance(minuteMs);

  const whole = await timeline();

  expect(outline(whole)).toEqual(["0 cancelled", "5 interrupted"]);
  expect(minutes(whole.segments[0]!.endedAtMs!)).toBe(3);
});

test("a retried dead letter keeps a message", async () => {
  const job = workflow("job", () => "done");
  const { runs, saver, ports, settle, timeline, outline } = await start({ job });
  const fields = { runId: "r", threadId: "r", graph: graphRefOf(job.plan), input: encodeValue(0) };
  const spec = buildRunSpec({ ...fields, kind: "input" }, ports);
  const { record } = await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
  await saver.updateRun("r", deadState(record, 3, []));
  await settle(runs.retry("r").then(() => runs.wait("r")));

  const whole = await timeline();

  expect(outline(whole)).toEqual(["0 dead", "0 succeeded"]);
  expect(whole.segments[0]!.failure).toContain("without finishing a task");
});

test("a retry keeps the time and message of the failure before it", async () => {
  let calls = 0;
  const flaky = workflow("flaky", (_input: number, ctx) =>
    ctx.task("charge", () => (++calls < 3 ? Promise.reject(new Error(`declined ${calls}`)) : "paid")),
  );
  const { runs, ports, settle, minutes, timeline, outline } = await start({ flaky });
  await settle(runs.submit({ graph: "flaky", runId: "r", input: 0 }).then(() => runs.wait("r")));
  for (const _retry of [1, 2]) {
    await ports.advance(5 * minuteMs);
    await settle(runs.retry("r").then(() => runs.wait("r")));
  }

  const whole = await timeline();

  expect(outline(whole)).toEqual(["0 failed", "5 failed", "10 succeeded"]);
  expect(whole.segments.map(({ endedAtMs }) => minutes(endedAtMs!))).toEqual([0, 5, 10]);
  expect(whole.segments.map(({ failure }) => failure?.match(/declined \d/)?.[0])).toEqual([
    "declined 1",
    "declined 2",
    undefined,
  ]);
  expect(whole.tasks!.map(({ status }) => status)).toEqual(["failed", "failed", "succeeded"]);
  expect((await settle(runs.listTasks({ runId: "r" }))).tasks).toMatchObject([{ status: "succeeded", attempts: 3 }]);
});

const Rounds = { left: Annotation<number>() };
const inner = new StateGraph(Rounds)
  .addNode("count", ({ left }) => ({ left: left - 1 }))
  .addNode("nap", async (_state, ctx) => void (await ctx.sleep(minuteMs)))
  .addEdge(START, "count")
  .addEdge("count", "nap")
  .compile();
const loops = {
  workflow: workflow("loop", async ({ left }: { left: number }, ctx) => {
    for (let round = 0; round < left; round++) await ctx.sleep(minuteMs, { id: `nap${round}` });
  }),
  subgraph: new StateGraph(Rounds)
    .addNode("round", inner)
    .addEdge(START, "round")
    .addConditionalEdges("round", ({ left }) => (left > 0 ? "round" : []))
    .compile({ name: "loop" }),
};

test.each(Object.entries(loops))("the pages of a %s's timeline add up to the whole", async (_kind, loop) => {
  const { runs, ports, settle, timeline } = await start({ loop });
  await settle(runs.submit({ graph: "loop", runId: "r", input: { left: 6 } }));
  await ports.advance(minuteMs / 2);
  let known = await timeline();
  for (const waitMs of [0, minuteMs, 3 * minuteMs, 0, 10 * minuteMs, 0]) {
    await ports.advance(waitMs);
    const page = await timeline(known.cursor);
    // The console merges pages in this way.
    const earlier = known.segments.filter(({ number }) => number < page.segments[0]!.number);
    known = { ...page, segments: [...earlier, ...page.segments], steps: [...known.steps, ...page.steps] };

    expect(known).toEqual(await timeline());
  }
  expect(known.segments).toHaveLength(7);
  expect(known.steps.map(({ segment }) => segment)).toEqual(known.steps.map(({ segment }) => segment).toSorted());
});

test.each(Object.entries(loops))("a %s with over 50 segments shows its first and its last 49", async (_kind, loop) => {
  const { runs, ports, settle, timeline, minutes } = await start({ loop });
  await settle(runs.submit({ graph: "loop", runId: "r", input: { left: 60 }, maxSteps: 1_000 }));
  await ports.advance(49.5 * minuteMs);
  const complete = await timeline();
  await ports.advance(20 * minuteMs);

  const { segments, steps, isPartial } = await timeline();

  expect([complete.segments.length, complete.isPartial]).toEqual([50, undefined]);
  expect(isPartial).toBe(true);
  expect(segments.map(({ startMs }) => minutes(startMs))).toEqual([
    0,
    ...Array.from({ length: 49 }, (_, index) => 12 + index),
  ]);
  const isShared = ({ segment }: { segment: number }) => segment === 1 || (segment > 12 && segment <= 50);
  expect(steps.filter(isShared)).toEqual(complete.steps.filter(isShared));
  expect(new Set(steps.map(({ segment }) => segment))).toEqual(new Set(segments.map(({ number }) => number)));
});
