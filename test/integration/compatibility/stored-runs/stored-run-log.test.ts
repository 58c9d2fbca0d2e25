/** Two runs that version 0.7.0 left at a question, each with a line in its log. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import * as agentmatic from "../../../../src/mod.ts";
import { decodeValue, encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import type { TaskWrites } from "../../../../src/storage/checkpoint/commit-types.ts";
import { defineGraphs } from "../../../fixtures/run-log/graphs.ts";
import { root } from "../../../support/imports.ts";
import { inApp } from "../../../support/in-app.ts";
import { createProject } from "../../../support/project.ts";

const before = { number: 1, level: "warn", task: "fetch", attempt: 1, message: "before", fields: { rows: 3 } };

function restoreStore() {
  const name = createProject();
  const path = join(name, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/run-log/store.db.gz"))));
  return { name, store: `sqlite://${path}`, logger: { log() {} } };
}

test.each(["job", "graph"])("the stored log of the %s is continued", async (runId) => {
  await using app = createApp({ ...restoreStore(), graphs: defineGraphs(agentmatic) });
  await app.start();
  await app.runs.resume({ threadId: runId, answer: true });
  await app.runs.wait(runId);
  expect((await app.runs.getLog({ runId })).lines).toMatchObject([before, { number: 2, message: "after" }]);
});

test("hides the values that an earlier release has stored in the errors of tasks and log lines", async () => {
  // Release 0.8 stored the same records, but with whole messages. This store turns the harmless text into one that quotes a value.
  const asOld = (write: TaskWrites): TaskWrites => {
    const json = JSON.stringify(decodeValue(write.data)) ?? "";
    return json.includes("PARAMS")
      ? { ...write, data: encodeValue(JSON.parse(json.replaceAll("PARAMS", "params: ada"))) }
      : write;
  };
  const store = new agentmatic.MemorySaver();
  const [commit, putWrites] = [store.commit.bind(store), store.putWrites.bind(store)];
  store.commit = (batch) => commit(batch.map((each) => ({ ...each, writes: (each.writes ?? []).map(asOld) })));
  store.putWrites = (batch) => putWrites(batch.map((each) => ({ ...each, writes: each.writes.map(asOld) })));
  const error = new Error("Failed query: select $1\nPARAMS");
  const find = agentmatic.workflow("find", async (_: number, ctx) => {
    ctx.log.error("short", { error });
    ctx.log.error("long", { error, rest: "x".repeat(2_000) });
    const retryPolicy = { maxAttempts: 2, initialInterval: 1 };
    await ctx.task({ name: "fails", retryPolicy }, () => Promise.reject(error)).catch(() => undefined);
    let attempts = 0;
    await ctx.task({ name: "recovers", retryPolicy }, () => (++attempts === 1 ? Promise.reject(error) : undefined));
  });
  const app = await inApp({ find }, store);
  await app.graphs.find.invoke(0, { threadId: "t", runId: "r" });
  const { lines } = await app.runs.getLog({ runId: "r" });
  const { tasks } = await app.runs.listTasks({ runId: "r" });
  const hidesValues = (view: object) => JSON.stringify(view).includes("params: [values omitted]");
  expect([...lines, ...tasks].map(hidesValues)).toEqual([true, true, true, true]);
  expect(JSON.stringify([lines, tasks])).not.toContain("params: ada");
});
