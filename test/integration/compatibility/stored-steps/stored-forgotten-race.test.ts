/** Reads what `test/fixtures/forgotten-race/make.ts` has stored. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { defineQuote } from "../../../fixtures/forgotten-race/graph.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";
import { createReplica } from "../../../support/replica.ts";

test("a retry ignores a timer's win that is marked as forgotten, and gets the task's stored result", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/forgotten-race/store.db.gz"))));
  const ports = virtualPorts({ seed: 2, startAt: "2027-01-01T00:10:00.000Z" });
  const effects: string[] = [];
  const app = createReplica({ graphs: { quote: defineQuote(false, effects) }, store: `sqlite://${path}`, ports });
  onTestFinished(() => ports.settle(app.close()));
  await ports.settle(app.start());
  const run = app.graphs.quote.run("quote");
  await ports.settle(run.retry());
  expect([await ports.settle(run.result()), effects]).toEqual(["quoted", []]);
});
