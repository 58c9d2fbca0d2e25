import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { logKeyPrefix } from "../../../../src/storage/waits/children/child-documents.ts";
import { ChildLog } from "../../../../src/storage/waits/children/child-log.ts";
import type { Payload, StartEntry } from "../../../../src/storage/waits/children/child-log-entries.ts";
import { snapshotStore } from "../../../simulation/cluster/store-failovers.ts";

const parent = { threadId: "t", runId: "r" };
const start = (key: string, input: Payload = "1"): StartEntry[] => [
  { type: "start", key, origin: "o", atMs: 0, graph: "g", input },
];

function setup() {
  const store = new MemoryStore();
  const saver = new MemorySaver({ store });
  const open = () => ChildLog.open(saver, parent, systemPorts);
  const read = () => ChildLog.read(saver, parent, systemPorts);
  const storedKeys = async () => [...(await read()).state.byKey.keys()];
  return { store, saver, open, read, storedKeys };
}

test("reads a stored log with unlinked, linked and orphaned segments, and replaces the orphan", async () => {
  const { saver, open, storedKeys } = setup();
  const fixture = new URL("../../../fixtures/child-runs/chained-log.json", import.meta.url);
  for (const [number, text] of (JSON.parse(readFileSync(fixture, "utf8")) as string[]).entries()) {
    const key = `${logKeyPrefix(parent)}/0000000${number}`;
    await saver.putDocument({ key, version: `v${number}`, expected: null, value: new TextEncoder().encode(text) });
  }
  const log = await open();
  expect(log.state.children.map(({ start }) => start.key)).toEqual(["first"]);

  await log.append(start("second"));

  expect(await storedKeys()).toEqual(["first", "second"]);
});

test.each([0, 1, 3])("a copy that is ahead of the store cannot append, after %i other appends", async (count) => {
  const { store, open, read, storedKeys } = setup();
  const stale = await open();
  await stale.append(start("kept"));
  const rollBack = snapshotStore(store);
  await stale.append(start("lost"));
  rollBack();
  const others = Array.from({ length: count }, (_, index) => `other${index}`);
  for (const key of others) await (await read()).append(start(key));

  await expect(stale.append(start("stale"))).rejects.toMatchObject({ code: "Conflict" });
  for (const key of ["a", "b"]) await (await open()).append(start(key));

  expect(await storedKeys()).toEqual(["kept", ...others, "a", "b"]);
});

test("a large value that is lost before its entry is appended is stored again", async () => {
  const { store, open, read } = setup();
  const log = await open();
  const rollBack = snapshotStore(store);
  const value = "x".repeat(100_000);
  const payload = await log.writePayload(JSON.stringify(value));
  rollBack();

  await log.append(start("large", payload));

  expect(await (await read()).readPayload(payload)).toBe(value);
});

test("an append to a deleted log leaves nothing behind", async () => {
  const { store, open, read } = setup();
  const log = await open();
  await log.append(start("first"));
  await (await read()).delete();

  const payload = await log.writePayload(JSON.stringify("x".repeat(5_000)));

  await expect(log.append(start("late", payload))).rejects.toMatchObject({ code: "NotFound" });
  expect([...store.documents.keys()]).toEqual([]);
});

test("a reader whose copy has a lost entry is told so when it misses that entry's large value", async () => {
  const { store, open } = setup();
  const log = await open();
  await log.append(start("kept"));
  const rollBack = snapshotStore(store);
  const payload = await log.writePayload(JSON.stringify("x".repeat(10_000)));
  await log.append(start("lost", payload));
  rollBack();

  await expect(log.readPayload(payload)).rejects.toMatchObject({ code: "Conflict" });
  expect(log.isObsolete).toBe(true);
});

test("a reader waits for a lost value to be stored again, and otherwise reports the loss", async () => {
  const { store, saver, open } = setup();
  const [log, json] = [await open(), JSON.stringify("x".repeat(10_000))];
  const rollBack = snapshotStore(store);
  const payload = await log.writePayload(json);
  rollBack();
  const readWith = async (onPause: () => unknown) => {
    const after = (_delayMs: number, run: () => void) => {
      void Promise.resolve(onPause()).then(run);
      return () => {};
    };
    return await (await ChildLog.read(saver, parent, { ...systemPorts, timers: { after } })).readPayload(payload);
  };

  await expect(readWith(() => {})).rejects.toMatchObject({ code: "DataLoss", details: { reason: "child-value-lost" } });
  expect(await readWith(() => log.restorePayload(payload, json))).toBe(JSON.parse(json));
});
