// Threads that release 0.1.0 stored through its wrapper graph. `write-wrapper-fixture.ts` wrote the database.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { Command } from "@langchain/langgraph";
import { expect, it, onTestFinished } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { handOff } from "../../../src/run/lifecycle/state-transitions.ts";
import { pendingInterrupts } from "../../../src/storage/checkpoint/format/decode-stored-interrupts.ts";
import { executeAttempt } from "./execute-attempt.ts";
import { chatGraph, interruptGraph, orderGraph } from "./sample-graphs.ts";
import { contentsOf, serveHosted } from "./serve-hosted.ts";

async function openFixture(): Promise<SqliteSaver> {
  const folder = mkdtempSync(join(tmpdir(), "wrapper-"));
  const path = join(folder, "store.db");
  writeFileSync(
    path,
    gunzipSync(readFileSync(new URL("../../fixtures/langgraph/wrapper-0.1.0.db.gz", import.meta.url))),
  );
  const saver = new SqliteSaver({ path });
  onTestFinished(() => saver.close().finally(() => rmSync(folder, { recursive: true })));
  await saver.setup();
  return saver;
}

it("shows the user's state, results and history, and continues or forks the thread", async () => {
  const { runs, run } = await serveHosted(chatGraph(), "chat", await openFixture());
  const threadId = "chat";
  expect(contentsOf((await runs.getState({ threadId })).values)).toEqual(["one", "re: one", "two", "re: two"]);
  expect(contentsOf((await runs.wait("one")).output)).toEqual(["one", "re: one"]);
  expect(contentsOf((await run({ messages: ["three"] }, { threadId })).output)).toHaveLength(6);
  const history = await runs.getHistory({ threadId });
  expect(history.map(({ values }) => contentsOf(values).length)).toEqual([6, 5, 4, 4, 3, 2, 2, 1, 0]);
  expect(history.slice(-3).map(({ next }) => next)).toEqual([[], ["reply"], ["__start__"]]);
  const fork = await run({ messages: ["other"] }, { threadId, checkpointId: history[6]!.checkpointId });
  expect(contentsOf(fork.output)).toEqual(["one", "re: one", "other", "re: other"]);
});

it("keeps an answer and its update, and accepts the interrupt ID that the wrapper reported", async () => {
  const checkpointer = await openFixture();
  const [open] = pendingInterrupts((await checkpointer.get("half-answered", ""))!);
  const graph = fromLangGraph(interruptGraph(), { name: "asks", checkpointer });
  const result = await graph.invoke(new Command({ resume: { [open!.id]: "late" } }), { threadId: "half-answered" });
  expect(result).toEqual({ log: ['one "early"', 'two "late"', "end kept"], last: "kept" });
});

it("lists only the unanswered interrupt, and resumes it through the service", async () => {
  const { runs } = await serveHosted(interruptGraph(), "asks", await openFixture());
  const { interrupts, threadId } = await runs.getState({ threadId: "half-answered" });
  expect(interrupts).toMatchObject([{ value: "two?" }]);
  const { runId } = await runs.resume({ threadId, answer: { [interrupts[0]!.id]: "late" } });
  expect((await runs.wait(runId)).output).toMatchObject({ log: ['one "early"', 'two "late"', "end kept"] });
});

it("finishes a run whose worker crashed, at the same version and without repeating a step", async () => {
  const checkpointer = await openFixture();
  const visited: string[] = [];
  const graph = fromLangGraph(
    orderGraph((node) => visited.push(node)),
    { name: "order", checkpointer },
  );
  const crashed = (await checkpointer.getRun("crashed"))!;
  expect(graph.plan.version).toBe(crashed.spec.graph.version);
  const requeued = await checkpointer.updateRun("crashed", handOff(crashed, "coordinator", "lost", 0));
  const drained = await executeAttempt(checkpointer, requeued, { plan: graph.plan, draining: () => true });
  expect((await executeAttempt(checkpointer, drained, { plan: graph.plan })).state.status).toBe("succeeded");
  expect(visited).toEqual(["ship"]);
  expect((await graph.getState({ threadId: "crashed" })).values).toEqual({ log: ["in", "charge", "ship"] });
});

it("executes and resumes a run whose input and settings have the form that release 0.1 stored", async () => {
  const { runs, run } = await serveHosted(interruptGraph(), "asks", await openFixture());
  const threadId = "t";
  const settings = { context: { langgraph: { modes: [], subgraphs: false } } };

  await run({ feed: { kind: "input", input: ["json", '{"log":["in"]}'] } }, { runId: "start", settings });
  const started = (await runs.getState({ threadId }))!;
  expect(started).toMatchObject({ values: { log: ["in"] }, interrupts: [{ value: "one?" }, { value: "two?" }] });
  const [one, two] = started.interrupts;

  await runs.wait((await runs.resume({ threadId, answer: { [one!.id]: "new" } })).runId);
  expect(await runs.getState({ threadId })).toMatchObject({
    values: { log: ["in", 'one "new"'] },
    interrupts: [{ id: two!.id }],
  });

  const { runId } = await runs.resume({ threadId, answer: "old", settings });
  const log = ["in", 'one "new"', 'two "old"', expect.stringMatching(/^end/)];
  expect((await runs.wait(runId)).output).toMatchObject({ log });
});
