/** The index entries, markers and owner fields of release 0.3.0 must stay readable. */
import { readFileSync } from "node:fs";
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { MemorySaver, systemPorts } from "../../../../src/mod.ts";
import { finishThreadDeletions } from "../../../../src/storage/retention/delete-thread.ts";
import { DueDocuments } from "../../../../src/storage/retention/due-documents.ts";
import { deleteThread, erase } from "../../../../src/storage/savers.ts";
import { region } from "../../../fixtures/documents/graph.ts";

const fixture = readFileSync(new URL("../../../fixtures/documents/indexed.json", import.meta.url), "utf8");
let saver: MemorySaver;

beforeEach(async () => {
  saver = new MemorySaver({ region });
  for (const { key, version, value } of JSON.parse(fixture))
    await saver.putDocument({ key, version, expected: null, value: Buffer.from(value) });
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
  ["owners", () => erase(saver, { user: "mia" }), ["evidence/", "item/", "signal/"]],
])("stored %s lead to what must be deleted", async (_, action, prefixes) => {
  const list = async () =>
    (await Promise.all(prefixes.map((prefix) => saver.listDocuments({ prefix, limit: 1 })))).flat();
  expect(await list()).toHaveLength(prefixes.length);
  await action();
  expect(await list()).toEqual([]);
});
