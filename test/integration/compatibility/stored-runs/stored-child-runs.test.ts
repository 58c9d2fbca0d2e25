import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { indexQuestions, type StoredQuestion } from "../../../../src/engine/records/requests/stored-questions.ts";
import { Command, type Saver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildGraph, measure } from "../../../fixtures/child-runs/graph.ts";
import { buildGraph as buildNamed } from "../../../fixtures/named-replay/graph.ts";
import { buildGraph as buildCalls } from "../../../fixtures/replay-calls/graph.ts";
import { buildGraph as buildBranches, sleeper } from "../../../fixtures/replay-order/graph.ts";
import { buildGraph as buildRaces } from "../../../fixtures/replay-races/graph.ts";
import { buildGraph as buildRefused } from "../../../fixtures/replay-refused/graph.ts";
import { buildGraph as buildShared } from "../../../fixtures/replay-shared/graph.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";

const halt = errorWith("FailedPrecondition", { reason: "replay-mode-changed" });

/** Opens a copy of a fixture. */
async function open<Graph>(fixture: string, build: (saver: Saver) => Graph) {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-children-"));
  const path = join(folder, "store.db");
  await writeFile(
    path,
    gunzipSync(await readFile(join(import.meta.dirname, `../../../fixtures/${fixture}/store.db.gz`))),
  );
  const saver = new SqliteSaver({ path });
  const graph = build(saver);
  onTestFinished(async () => {
    await saver.close();
    await rm(folder, { recursive: true });
  });
  await saver.setup();
  return { saver, graph };
}

async function finishParent(
  fixture: string,
  parent: ReturnType<typeof buildGraph | typeof buildBranches>,
  child: object,
) {
  const { saver } = await open(fixture, () => parent);
  const { graphs } = await inApp({ parent, child }, saver);
  const result = async () => (await graphs.parent.getState({ threadId: "parent" }))?.values;
  return { saver, result: await until(result, { what: "the parent" }) };
}

test("a new process finishes a stored tree, and starts no child again", async () => {
  const { saver, result } = await finishParent("child-runs", buildGraph(false, systemPorts), measure);
  expect(result).toEqual([3_000, 5, 4]);
  expect((await saver.listRuns({ limit: 99 })).filter(({ spec }) => spec.parent && spec.kind === "input")).toHaveLength(
    3,
  );
});

test("a new process gives stored results to branches that arrive in another order", async () => {
  const run = vi.fn();
  const { result } = await finishParent("replay-order", buildBranches(false, systemPorts, [20, 1], run), sleeper);
  expect(result).toEqual([
    [0, 0],
    [1, 1],
  ]);
  expect(run).not.toHaveBeenCalled();
});

test("a new process recognizes stored calls by ID, by their enclosing task and after a question", async () => {
  const run = vi.fn((name: string) => name);
  const { graph } = await open("replay-calls", (store) => buildCalls(store, run));
  const result = await graph.invoke(new Command({ resume: "yes" }), { threadId: "t" });
  expect(result).toEqual(["failed", "named", "nested", "yes", "late"]);
  expect(run.mock.calls).toEqual([["yes"]]);
});

test("a step whose tasks shared a memoized call halts, and repeats nothing", async () => {
  const run = vi.fn((name: string) => name);
  const { graph } = await open("replay-shared", (store) => buildShared(store, run));
  await expect(graph.invoke(new Command({ resume: "yes" }), { threadId: "t" })).rejects.toEqual(halt);
  expect(run).not.toHaveBeenCalled();
});

test("a step with the tasks of a refused deploy halts", async () => {
  const run = vi.fn((name: string) => name);
  const { graph } = await open("replay-refused", (store) => buildRefused(store, run));
  await expect(graph.invoke(null, { threadId: "t" })).rejects.toEqual(halt);
  expect(run).not.toHaveBeenCalled();
});

async function readSignatures(saver: Saver, threadId: string) {
  const questions = new Map<string, StoredQuestion>();
  indexQuestions(questions, (await saver.get(threadId, ""))!.writes);
  return [...questions.values()].map(({ signature }) => signature);
}

test("a new process does not repeat a task that followed a caught failure and plain I/O", async () => {
  const run = vi.fn((name: string) => name);
  const { graph, saver } = await open("replay-races", (store) => buildRaces(store, run));
  expect(await readSignatures(saver, "failure")).toMatchObject([{ isOutsideBranches: true }]);
  expect(await graph.invoke(new Command({ resume: "yes" }), { threadId: "failure" })).toEqual(["failed", "yes"]);
  expect(run).not.toHaveBeenCalled();
});

test("a new process finishes a stored race", async () => {
  const { graph, saver } = await open("replay-races", (store) => buildRaces(store, String));
  const signature = { passedOnAt: [0] };
  expect(await readSignatures(saver, "race")).toEqual([signature, signature]);
  await graph.signal("race", "b", "second");
  await inApp({ races: buildRaces(false, String) }, saver);
  const result = async () => (await graph.getState({ threadId: "race" }))?.values;
  expect(await until(result, { what: "the race" })).toBe("second");
});

test("a step with a race trial halts", async () => {
  const run = vi.fn((name: string) => name);
  const { graph } = await open("replay-races", (store) => buildRaces(store, run));
  await expect(graph.invoke(new Command({ resume: "yes" }), { threadId: "trial" })).rejects.toEqual(halt);
  expect(run).not.toHaveBeenCalled();
});

test("a new process finds every record of named replay, and gives a paused task the same key", async () => {
  const run = vi.fn((name: string, _key: string) => name);
  const { graph, saver } = await open("named-replay", () => buildNamed(false, run));
  const { graphs } = await inApp({ graph }, saver);
  const result = await graphs.graph.invoke(new Command({ resume: "yes" }), { threadId: "t" });
  const race = { name: "paid", value: "signal" };
  expect(result).toEqual([true, "with id", "first", "second", race, "subgraph", "child", "yes"]);
  expect(run.mock.calls).toEqual([["yes", "t/r.0|calls/id-4803ea3a8bb36df91a1eb7e2-0"]]);
});
