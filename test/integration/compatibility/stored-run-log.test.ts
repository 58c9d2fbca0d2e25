/** Two runs that version 0.7.0 left at a question, each with a line in its log. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import * as agentmatic from "../../../src/mod.ts";
import { defineGraphs } from "../../fixtures/run-log/graphs.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";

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
