/** Reads test/fixtures/mixed-mode, which version 0.8.0 has stored beside an app of 0.7.0. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { defineJobs } from "../../../fixtures/mixed-mode/jobs.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";
import { createReplica } from "../../../support/replica.ts";

test("a stored holder keeps its random values and clock, and the runs of both releases follow it", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/mixed-mode/store.db.gz"))));
  const worked: string[] = [];
  const graphs = defineJobs({ workflow }, (text) => worked.push(text));
  await using app = createReplica({ graphs, store: `sqlite:${path}`, takeoverMs: 300 });
  await app.start();
  await app.graphs.sync.run("holder").signal("go");
  const { stored, drawn } = await app.graphs.sync.run("holder").result();
  await app.graphs.sync.run("new").result();
  expect([drawn, worked]).toEqual([stored, ["holder", "old", "new"]]);
});
