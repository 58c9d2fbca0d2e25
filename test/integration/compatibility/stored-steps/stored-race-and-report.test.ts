/** Reads test/fixtures/race-and-report, which version 0.7.0 has stored. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import type { EndedRun } from "../../../../adapters/app/mod.ts";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { CompiledGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { DocumentCollection } from "../../../../src/scheduler/documents/document-collection.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { buildAuction, invoice } from "../../../fixtures/race-and-report/graphs.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { createProject } from "../../../support/project.ts";
import { until } from "../../../support/wait.ts";

const thread = { threadId: "auction" };

function bid(saver: SqliteSaver, name: string): Promise<unknown> {
  return sendSignal(saver, { ...thread, name, payload: name, options: {} }, systemPorts);
}

async function openFixture(): Promise<SqliteSaver> {
  const path = join(createProject(), "store.db");
  writeFileSync(
    path,
    gunzipSync(readFileSync(new URL("../../../fixtures/race-and-report/store.db.gz", import.meta.url))),
  );
  const saver = new SqliteSaver({ path });
  onTestFinished(() => saver.close());
  await saver.setup();
  return saver;
}

test("the older signal wins the stored race, and the other is kept for the next wait", async () => {
  const checkpointer = await openFixture();
  for (const name of ["bob", "ada"]) await bid(checkpointer, name);
  const graph = new CompiledGraph(buildAuction().plan, { checkpointer });
  expect(await graph.invoke(null, thread)).toEqual({ lot: ["bob", "ada"] });
});

test("the stored channels show a rename", async () => {
  const checkpointer = await openFixture();
  await bid(checkpointer, "ada");
  const graph = new CompiledGraph(buildAuction("item").plan, { checkpointer });
  await expect(graph.invoke(null, thread)).rejects.toEqual(errorWith("FailedPrecondition", {}, '"lot"', '"item"'));
});

test("the stored report is repeated", async () => {
  const saver = await openFixture();
  const reports = new DocumentCollection<{ usage: object; nextMs: number }>(saver, systemPorts, "report");
  const stored = (await reports.get("invoice"))!;
  await reports.put("invoice", { ...stored.value, nextMs: 0 }, stored);
  const ended: EndedRun[] = [];
  await inApp({ invoice }, saver, undefined, { onRunEnd: (run) => ended.push(run) });
  await until(() => ended.length > 0, { what: "the report" });
  expect(ended).toMatchObject([{ runId: "invoice", reportId: Object.keys(stored.value.usage)[0] }]);
});
