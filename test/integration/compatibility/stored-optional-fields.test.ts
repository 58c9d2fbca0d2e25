/** Reads what `test/fixtures/optional-fields/make.ts` has stored. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { defineGraphs, lostRunId } from "../../fixtures/optional-fields/graphs.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { createReplica } from "../../support/replica.ts";

async function openFixture() {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/optional-fields/store.db.gz"))));
  const ports = virtualPorts({ seed: 2, startAt: "2027-01-01T00:10:00.000Z" });
  const effects: string[] = [];
  const app = createReplica({ graphs: defineGraphs(false, effects), store: `sqlite://${path}`, ports });
  onTestFinished(() => ports.settle(app.close()));
  await ports.settle(app.start());
  return { app, graphs: app.graphs, ports, effects };
}

test("a repeated submission finds the ended run that has taken its signal", async () => {
  const { graphs, ports } = await openFixture();
  const run = await ports.settle(graphs.chat.submit(0, { runId: "two", signal: ["message", "two"] }));
  expect([run.id, await ports.settle(run.result())]).toEqual(["one", ["one", "two"]]);
});

test("a task that has ended while its run was paused gives its result, and does not run again", async () => {
  const { graphs, ports, effects } = await openFixture();
  const run = graphs.lingering.run("lingering");
  const { interrupts } = await ports.settle(run.get());
  await ports.settle(run.answer(interrupts[0]!.id, "yes"));
  expect([await ports.settle(run.result()), effects]).toEqual([["yes", "quoted"], []]);
});

test("a retry from the loser of a race runs the race again", async () => {
  const { graphs, ports } = await openFixture();
  const run = graphs.race.run("race");
  const options = { from: { name: "ask" }, siblings: "rerun" } as const;
  const { confirm } = await ports.settle(run.previewRetry(options));
  await ports.settle(run.retry({ ...options, confirm }));
  expect(await ports.settle(run.result())).toBe("quoted");
});

test("a workflow that a failover has lost submits its run under the same ID", async () => {
  const { graphs, ports } = await openFixture();
  const run = await ports.settle(graphs.caller.submit(0, { runId: "caller", threadId: "caller" }));
  await ports.settle(run.signal("end"));
  expect(await ports.settle(run.result())).toBe(lostRunId);
});

test("a child that a policy has reopened does not repeat a task whose outcome is unknown", async () => {
  const { graphs, ports, effects } = await openFixture();
  await expect(ports.settle(graphs.parent.run("parent").result())).rejects.toThrow("may have been published");
  expect(effects).toEqual([]);
});

test("a rate limit admits the rest of its burst at once", async () => {
  const { graphs, ports } = await openFixture();
  const calls = ["a", "b", "c"].map((threadId) => graphs.edit.invoke(0, { threadId }));
  const ends = await ports.settle(Promise.allSettled(calls));
  expect(ends.map(({ status }) => status).sort()).toEqual(["fulfilled", "fulfilled", "rejected"]);
});

test("a process without a workflow's code refuses a submission that needs it", async () => {
  const { app, ports } = await openFixture();
  for (const [graph, reason] of Object.entries({
    ranked: "needs-code",
    bounded: "needs-code",
    identified: "has-run-id",
  }))
    await expect(ports.settle(app.runs.submit({ graph, input: "a" })), graph).rejects.toEqual(
      errorWith("InvalidArgument", { reason }),
    );
});
