/** A reader stays with a run through its pauses, and gets each event once, in virtual time. */

import { expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph, workflow } from "../../../../src/mod.ts";
import type { JoinFrame, JoinOptions } from "../../../../src/run/api/runs-api.ts";
import { addNote } from "../../../../src/run/lifecycle/state-transitions.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { inApp } from "../../../support/in-app.ts";

const hourMs = 3_600_000;

const naps = workflow("naps", async (_input: number, ctx) => {
  for (const round of [1, 2, 3]) {
    await ctx.task(`work${round}`, () => {
      ctx.writer(`round ${round}`);
      return round;
    });
    if (round < 3) await ctx.sleep(hourMs);
  }
  return "rested";
});

const asks = new StateGraph({ name: Annotation<string>() })
  .addNode("greet", (_state, ctx) => void ctx.writer("hello"))
  .addNode("ask", (_state, ctx) => ({ name: ctx.interrupt<string>("Name?") }))
  .addNode("thank", (_state, ctx) => void ctx.writer("thanks"))
  .addEdge(START, "greet")
  .addEdge("greet", "ask")
  .addEdge("ask", "thank")
  .compile({ name: "asks" });

async function start() {
  const [ports, saver] = [virtualPorts(), new MemorySaver()];
  const { graphs, runs } = await inApp({ naps, asks }, saver, ports);
  const settle = <T>(work: Promise<T>) => ports.settle(work, { limitMs: 10 * hourMs });
  const join = (options: JoinOptions) => settle(collect(runs.join("r", options)));
  return { graphs, runs, ports, saver, settle, join };
}

function summarize(frames: readonly JoinFrame[]): unknown[] {
  return frames.map((frame) => {
    if (frame.type === "end") return frame.run.status;
    return frame.kind === "custom" ? frame.data : frame.node || frame.kind;
  });
}

test("a stream gets the first events of each wake-up, even if its reader is slow", async () => {
  const { graphs, ports, settle } = await start();
  const stream = graphs.naps.stream(0, { threadId: "t", streamMode: ["custom", "updates"] });
  const first = await settle(stream.next());
  await ports.advance(3 * hourMs);

  const chunks = JSON.stringify([first.value, ...(await settle(collect(stream)))]);

  expect(chunks.match(/round \d/g)).toEqual(["round 1", "round 2", "round 3"]);
  expect(chunks).toContain("work3");
  expect(chunks).not.toContain("gap");
});

test("a reader gets kinds after a wake-up that the submission did not ask for", async () => {
  const { runs, ports, settle, join } = await start();
  await settle(runs.submit({ graph: "naps", runId: "r", input: 0 }));
  await ports.advance(hourMs / 2);

  const frames = await join({ events: ["custom"] });

  expect(summarize(frames).slice(-3)).toEqual(["round 2", "round 3", "succeeded"]);
  expect(frames.at(-2)).toMatchObject({ attempt: 1 });
});

test("the feed of a pause is not served for the attempt after it", async () => {
  const { runs, settle, join } = await start();
  const events = ["custom", "updates"] as const;
  await settle(runs.submit({ graph: "asks", runId: "r", input: {}, events }));
  const before = await join({ events });
  const { after } = await settle(runs.resume({ threadId: "r", answer: "Ada", events }));

  expect(summarize(before)).toEqual(["hello", "greet", "interrupted"]);
  expect(summarize(await join({ events, after: after! }))).toEqual(["ask", "thanks", "thank", "succeeded"]);
  expect(summarize(await join({ events }))).toEqual(["hello", "greet", "ask", "thanks", "thank", "succeeded"]);
});

test("a reader can resume after any event of a run that has paused", async () => {
  const { runs, settle, join } = await start();
  const events = ["custom", "updates"] as const;
  await settle(runs.submit({ graph: "asks", runId: "r", input: {}, events }).then(() => runs.wait("r")));
  await settle(runs.resume({ threadId: "r", answer: "Ada", events }));
  const all = await join({ events });

  for (const [index, frame] of all.entries())
    if (frame.type === "event")
      expect(summarize(await join({ events, after: frame.id }))).toEqual(summarize(all.slice(index + 1)));
});

test("a reader at a pause learns of its cancellation", async () => {
  const { runs, ports, settle, join } = await start();
  await settle(runs.submit({ graph: "naps", runId: "r", input: 0, events: ["custom"] }));
  ports.timers.after(hourMs / 2, () => void runs.cancel("r"));

  expect(summarize(await join({ events: ["custom"] }))).toEqual(["round 1", "cancelled"]);
});

test("a state update during a question does not hide the run's later events", async () => {
  const { runs, ports, settle, join } = await start();
  await settle(runs.submit({ graph: "asks", runId: "r", input: {} }).then(() => runs.wait("r")));
  await settle(runs.updateState({ threadId: "r", values: { name: "?" }, asNode: "ask" }));
  await settle(runs.resume({ threadId: "r" }).then(() => runs.wait("r")));
  await ports.advance(hourMs);

  expect(summarize(await join({ events: ["updates"] }))).toEqual(["greet", "thank", "succeeded"]);
});

test("the event IDs of release 0.8 still resume a stream", async () => {
  const { runs, saver, settle, join } = await start();
  await settle(runs.submit({ graph: "asks", runId: "r", input: {} }).then(() => runs.wait("r")));
  await settle(runs.resume({ threadId: "r", answer: "Ada" }).then(() => runs.wait("r")));
  const run = (await saver.getRun("r"))!;
  const formerRecords = [{ runId: "answer", ticket: 2, atMs: 0 }];
  await saver.waits.replaceRun(run, { state: addNote(run, { formerRecords }, 0) });
  const events = ["updates"] as const;
  const [, asked] = await join({ events });

  const after = `2:${asked!.type === "event" && asked!.seq}.u1`;

  expect(summarize(await join({ events, after }))).toEqual(["thank", "succeeded"]);
  expect(summarize(await join({ events, after: "2:" }))).toEqual(["ask", "thank", "succeeded"]);
});
