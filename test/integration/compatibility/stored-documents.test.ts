/** Timers, signals, memories, thread metadata and audit links must stay readable. The release fixtures have none. */

import { copyFile, mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { auditRun } from "../../../src/run/residency/audit/audit-runs.ts";
import { ChatLoadMarker } from "../../../src/sdk/ai-sdk/chat-load-marker.ts";
import { erase, longTermStore } from "../../../src/storage/savers.ts";
import { importThread } from "../../../src/storage/transfer/mod.ts";
import { buildGraph, region } from "../../fixtures/documents/graph.ts";
import { openDataApi } from "../../support/data-api.ts";
import { inApp } from "../../support/in-app.ts";
import { until } from "../../support/wait.ts";
import { expectWarnings } from "../../support/warnings.ts";

expectWarnings("is continuing a run that another process");

const fixtures = join(import.meta.dirname, "../../fixtures/documents");
const finalValues = { wait: true, payload: "early", memory: { name: "tea" } };

async function openFixture() {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-documents-"));
  const path = join(folder, "store.db");
  await copyFile(join(fixtures, "store.db"), path);
  const saver = new SqliteSaver({ path, region });
  const graph = buildGraph(saver, systemPorts);
  onTestFinished(async () => {
    await saver.close();
    await rm(folder, { recursive: true });
  });
  await saver.setup();
  return { saver, graph, data: openDataApi(saver, { region }) };
}

test("a stored timer wakes its thread, which reads a stored signal and memory", async () => {
  const { saver } = await openFixture();
  const { graph } = (await inApp({ graph: buildGraph(false, systemPorts) }, saver, undefined, { region })).graphs;
  const readValues = async () => (await graph.getState({ threadId: "asleep" }))?.values;
  await until(async () => (await readValues())?.payload !== undefined, { what: "the thread to wake" });
  expect(await readValues()).toEqual(finalValues);
  expect(await graph.signal("asleep", "go", "again", { idempotencyKey: "event-1" })).toEqual({ duplicate: true });
});

test("a stored private memory is readable by its user only", async () => {
  const { saver } = await openFixture();
  const { key, value } = JSON.parse(await readFile(join(fixtures, "private-item.json"), "utf8"));
  await saver.putDocument({ key, version: "1", expected: null, value: new TextEncoder().encode(value) });
  const read = (user?: string) => longTermStore(saver, { tenant: "acme", user }).get(["notes"], "drink");
  expect([await read("ada"), await read("bob"), await read()]).toMatchObject([{ value: { name: "tea" } }, null, null]);
});

test("stored thread metadata is searchable", async () => {
  const { data } = await openFixture();
  const { threads } = await data.searchThreads({ metadata: { topic: "billing" } });
  expect(threads.map(({ threadId }) => threadId)).toEqual(["asleep"]);
});

test("a stored export restores metadata and signals", async () => {
  const { saver, graph, data } = await openFixture();
  const exported = await readFile(join(fixtures, "asleep.jsonl"), "utf8");
  await importThread(saver, exported.split("\n"), { threadId: "copy" });
  expect(await data.getThread({ threadId: "copy" })).toMatchObject({ metadata: { topic: "billing" } });
  expect(await graph.invoke(null, { threadId: "copy" })).toEqual(finalValues);
});

test("erasure finds the stored audit record of an expired run", async () => {
  const { saver } = await openFixture();
  expect(await auditRun(saver, "expired")).toMatchObject({ status: "gone", problems: [] });
  await erase(saver, { caller: "user-1" });
  expect(await auditRun(saver, "expired")).toBeUndefined();
});

test("a stored chat load marker is valid for a minute", async () => {
  const { saver } = await openFixture();
  await saver.putDocument({
    key: "chatload/t",
    version: "1",
    expected: null,
    value: await readFile(join(fixtures, "chat-load.json")),
  });
  const isSetAfter = (ms: number) => {
    const clock = { ...systemPorts.clock, wallMs: () => 1_798_720_000_000 + ms };
    return new ChatLoadMarker({ saver, ports: { ...systemPorts, clock } }, "t").isSet();
  };
  expect([await isSetAfter(60_000), await isSetAfter(70_000)]).toEqual([true, false]);
});

test("a stored reader keeps input from a thread whose rule excludes it", async () => {
  const { saver, graph } = await openFixture();
  const documents: object = JSON.parse(await readFile(join(fixtures, "reader.json"), "utf8"));
  for (const [key, value] of Object.entries(documents))
    await saver.putDocument({
      key,
      version: "1",
      expected: null,
      value: new TextEncoder().encode(JSON.stringify(value)),
    });
  await expect(graph.signal("read", "go")).rejects.toMatchObject({ details: { reason: "excluded-reader" } });
});
