/** The index entries, markers and owner fields of releases 0.3.0 and 0.5.0 must stay readable. */
import { readFileSync } from "node:fs";
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { decodeIndexEntry } from "../../../../src/run/store/document-index.ts";
import { DueDocuments } from "../../../../src/scheduler/documents/due-documents.ts";
import { finishThreadDeletions } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { deleteThread, erase } from "../../../../src/storage/savers.ts";
import { runMigrationSteps } from "../../../../src/upgrade/run-migration-steps.ts";
import { region } from "../../../fixtures/documents/graph.ts";

let saver: MemorySaver;

beforeEach(() => load("indexed.json"));

async function load(name: string): Promise<void> {
  const fixture = readFileSync(new URL(`../../../fixtures/documents/${name}`, import.meta.url), "utf8");
  saver = new MemorySaver({ region });
  for (const { key, version, value } of JSON.parse(fixture))
    await saver.putDocument({ key, version, expected: null, value: Buffer.from(value) });
}

test("a stored due-time entry has its schedule's scope", async () => {
  await load("scoped-schedule.json");
  const entries = await saver.listDocuments({ prefix: "due/", limit: 10 });
  const scope = { graph: "documents", version: "2", threadId: "scoped", residency: { regions: ["eu"] } };
  expect(entries.map(decodeIndexEntry)).toMatchObject([{ key: "schedule/scoped", scope }]);
});

test("a stored due-time entry leads to its schedule", async () => {
  const handle = vi.fn();
  const due = new DueDocuments({
    documents: saver,
    collection: "schedule",
    ports: systemPorts,
    intervalMs: 1_000,
    subject: "schedules",
    handle,
  });
  onTestFinished(() => due.close());
  due.start();
  await expect.poll(() => handle.mock.lastCall).toMatchObject([{ key: "schedule/s" }]);
});

test.each([
  ["links", () => deleteThread(saver, "scheduled"), ["schedule/", "due/", "link/"]],
  ["deletion markers", () => finishThreadDeletions(saver, Date.now()), ["thread/", "deletion/"]],
  ["owners", () => erase(saver, { user: "mia" }), ["evidence/", "item/"]],
])("stored %s lead to what must be deleted", async (_, action, prefixes) => {
  const list = async () =>
    (await Promise.all(prefixes.map((prefix) => saver.listDocuments({ prefix, limit: 1 })))).flat();
  expect(await list()).toHaveLength(prefixes.length);
  await action();
  expect(await list()).toEqual([]);
});

test("the stored sender of a signal can erase it after the migration", async () => {
  await runMigrationSteps({ saver, ports: systemPorts, graphs: new Map() });
  expect(await saver.waits.listThreadsWithMail({ limit: 10 })).toHaveLength(1);
  await erase(saver, { user: "mia" });
  expect(await saver.waits.listThreadsWithMail({ limit: 10 })).toEqual([]);
});
