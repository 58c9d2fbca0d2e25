import { readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { end } from "../../../../src/run/lifecycle/state-transitions.ts";
import type { SignalOptions } from "../../../../src/run/request/signal-request.ts";
import { maxUnconsumedMessages } from "../../../../src/run/store/wait-store-interface.ts";
import { deleteThread } from "../../../../src/storage/retention/deletion/delete-thread.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { sendSignal } from "../../../../src/storage/waits/messages/send-signal.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { migrate } from "../../../support/migrate.ts";
import { listSignalPayloads } from "../../../support/runs/signals.ts";

const range = (length: number) => Array.from({ length }, (_, index) => index);
const send = (store: MemorySaver, payload: unknown, options: SignalOptions = {}, runId?: string) =>
  sendSignal(store, { threadId: "t", name: "go", payload, options, runId }, systemPorts);

async function cancel(store: MemorySaver, runId: string): Promise<void> {
  await store.updateRun(runId, end((await store.getRun(runId))!, "cancelled", { checkpointId: null }));
}

test.each([undefined, "key"])("a signal that the store has sent twice is new (key: %s)", async (idempotencyKey) => {
  const store = new MemorySaver();
  const sendOnce = store.waits.send.bind(store.waits);
  vi.spyOn(store.waits, "send").mockImplementationOnce((message) => sendOnce(message).then(() => sendOnce(message)));
  expect(await send(store, 1, { idempotencyKey })).toEqual({ duplicate: false });
  expect(await listSignalPayloads(store, "t")).toEqual([1]);
  expect(await send(store, 1, { idempotencyKey })).toEqual({ duplicate: idempotencyKey !== undefined });
});

test("a signal costs one store request, however many are waiting or sent at once", async () => {
  const store = new MemorySaver();
  const others = [vi.spyOn(store, "getDocument"), vi.spyOn(store, "getRun"), vi.spyOn(store.waits, "readMail")];
  const sends = vi.spyOn(store.waits, "send");
  await Promise.all(range(300).map((index) => send(store, index)));
  expect([sends, ...others].map(({ mock }) => mock.calls.length)).toEqual([300, 0, 0, 0]);
  expect(new Set(await listSignalPayloads(store, "t"))).toEqual(new Set(range(300)));
});

test("a run that has ended, or is on another thread, gets no signal", async () => {
  const store = new MemorySaver();
  await admitRun(store, { runId: "r", threadId: "t" });
  await admitRun(store, { runId: "other", threadId: "u" });
  await cancel(store, "r");
  await expect(send(store, 1, {}, "r")).rejects.toMatchObject({ code: "FailedPrecondition" });
  await expect(send(store, 1, {}, "other")).rejects.toMatchObject({ code: "NotFound" });
  expect(await listSignalPayloads(store, "t")).toEqual([]);
});

test("a full thread drops the signals of ended runs, and otherwise refuses", async () => {
  const store = new MemorySaver();
  await admitRun(store, { runId: "r", threadId: "t" });
  await send(store, "for the run", {}, "r");
  for (const index of range(maxUnconsumedMessages - 1)) await send(store, index);
  await expect(send(store, "late")).rejects.toMatchObject({ code: "ResourceExhausted", details: { limit: "signals" } });
  await cancel(store, "r");
  await send(store, "late");
  expect(await listSignalPayloads(store, "t")).toEqual([...range(maxUnconsumedMessages - 1), "late"]);
});

test("erasure and deletion cover the signals of a thread that never started", async () => {
  const store = new MemorySaver();
  for (const index of range(6)) await send(store, index, { user: index % 2 ? "mia" : "noah" });
  await erase(store, { user: "mia" });
  expect(await listSignalPayloads(store, "t")).toEqual([0, 2, 4]);
  await deleteThread(store, "t", { ports: systemPorts });
  expect(await listSignalPayloads(store, "t")).toEqual([]);
});

test("the signals of an inbox with a page, as release 0.8 stored it, keep their order", async () => {
  const store = new MemorySaver();
  const documents = JSON.parse(
    readFileSync(new URL("../../../fixtures/documents/waits/signal-pages.json", import.meta.url), "utf8"),
  );
  for (const [key, text] of Object.entries<string>(documents))
    await store.putDocument({ key, version: "1", expected: null, value: new TextEncoder().encode(text) });
  await migrate(store);
  expect(await listSignalPayloads(store, "t")).toEqual(["front", "moved", "paged", "tail"]);
});
