/** A workflow that version 0.6.0 retried from a task, and left at a question. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { buildInvoice } from "../../../fixtures/retry-from/invoice.ts";
import { root } from "../../../support/imports.ts";

test("a stored retry keeps its new results, and its discarded ones stay discarded", async () => {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-retry-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const path = join(folder, "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/retry-from/store.db.gz"))));
  const effects: string[] = [];
  const invoice = buildInvoice((task) => effects.push(task));
  await using app = createApp({ name: folder, graphs: { invoice }, store: `sqlite://${path}` });
  await app.start();
  const run = app.graphs.invoice.run("r");
  await run.answer((await run.get()).interrupts[0]!.id, true);
  expect([await run.result(), effects]).toEqual([42, ["book"]]);
  const { tasks } = await app.runs.listTasks({ runId: "r" });
  expect(tasks.filter(({ discarded }) => discarded).map(({ name }) => name)).toEqual(["extract", "notify"]);
});
