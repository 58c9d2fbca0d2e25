/** In-process runs on Postgres: admission order, run listing and fencing. */
import { afterEach, beforeEach, expect, test } from "vitest";
import type { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import {
  admitAndClaim,
  commitFinalStep,
  freshId,
  handOffRun,
  requireRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { createNotesGraph } from "../notes-graph.ts";
import { PostgresFixture } from "./fixture.ts";

let fixture: PostgresFixture;
let saver: PostgresSaver;

beforeEach(async () => {
  fixture = await PostgresFixture.open();
  saver = await fixture.saver();
});

afterEach(() => fixture[Symbol.asyncDispose]());

test("concurrent calls on a new thread keep their order", async () => {
  const { graph } = await createNotesGraph(await fixture.saver());
  const results = await Promise.all([
    graph.invoke({ notes: ["1"] }, { threadId: "t" }),
    graph.invoke({ notes: ["2"] }, { threadId: "t", durability: "exit" }),
    graph.invoke({ notes: ["3"] }, { threadId: "t" }),
  ]);
  expect(results.at(-1)?.notes.join("")).toBe("1ab2ab3ab");
});

test("lists a thread's first run until it is deleted, even if its ID is reused", async () => {
  const first = await admitAndClaim(saver);
  await commitFinalStep(saver, first);
  const { threadId, runId } = first;
  const runsOf = async () => (await saver.listRuns({ threadId, limit: 10 })).map(({ ticket }) => ticket);
  expect(await runsOf()).toEqual([1]);
  await saver.deleteRun(runId);
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId, runId }));
  expect(await runsOf()).toEqual([2]);
  await saver.deleteRun(runId);
  const elsewhere = await admitAndClaim(saver, { runId });
  expect(await runsOf()).toEqual([]);
  await saver.deleteThread(threadId);
  expect((await requireRun(saver, runId)).spec.threadId).toBe(elsewhere.threadId);
});

test("does not store the default durability", async () => {
  const { graph } = await createNotesGraph(saver);
  const hasSettings = async (durability: "sync" | "exit") => {
    await graph.invoke({ notes: [] }, { threadId: durability, runId: durability, durability });
    return (await requireRun(saver, durability)).spec.settings !== undefined;
  };
  expect([await hasSettings("sync"), await hasSettings("exit")]).toEqual([false, true]);
});

test("P3: a fenced-out call waits for its run's result, and the input is applied once", async () => {
  let isTaken = false;
  const { graph, seen } = await createNotesGraph(saver, async (runId) => {
    if (runId !== "r" || isTaken) return;
    isTaken = true;
    await saver.claim({
      threadId: "t",
      runId,
      attempt: (await handOffRun(saver, runId)).state.attempt,
      owner: "gone",
      nonce: freshId("nonce"),
    });
  });
  expect(await graph.invoke({ notes: ["in"] }, { threadId: "t", runId: "r" })).toEqual({ notes: ["in", "a", "b"] });
  expect(seen).toEqual([["in"], ["in"]]);
}, 30_000);
