/** An event, a declared run ID and a cancellation's terms, as release 0.9 stores them. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { defineGraphs } from "../../../fixtures/events/graphs.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";

test("a stored event is retried, its listener keeps its ID, and its cancellation still reaches a successor", async () => {
  const name = createProject();
  const path = join(name, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/events/store.db.gz"))));
  const notes: string[] = [];
  const graphs = defineGraphs(true, (text) => notes.push(text));
  await using app = createApp({ graphs, store: `sqlite://${path}`, logger: { log() {} } });
  await app.start();
  const { installed, receipt, relay, strict, sync } = app.graphs;

  await installed.run("event").retry();
  const { started, cancelled } = await installed.run("event").result();
  await strict.run(started.strict!).result();
  expect(cancelled).toEqual(["sync"]);
  expect((await receipt.submit({ id: "a" }, { tenant: "acme" })).id).toBe(started.receipt);
  expect(await app.runs.get(started.receipt!)).toMatchObject({ submittedBy: "event" });

  await relay.run("relay").signal("go");
  await expect(sync.run(await relay.run("relay").result()).result()).rejects.toEqual(errorWith("Cancelled"));
  expect(notes).toEqual(["strict"]);
});
