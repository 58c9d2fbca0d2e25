/** Reads the optional fields that release 0.4 added for failovers. Never regenerate the fixture. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { runSpecFromJson } from "../../../../src/storage/checkpoint/codec/run-spec-json.ts";
import type { Child } from "../../../../src/storage/waits/children/child-log-state.ts";
import { isForLostCall } from "../../../../src/storage/waits/children/late-admissions.ts";
import { HeldRunQueue } from "../../../../src/storage/waits/held/held-run-queue.ts";
import { SignalInbox } from "../../../../src/storage/waits/signal-inbox.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";

const fixture: { documents: Record<string, string>; childSpec: string } = JSON.parse(
  readFileSync(new URL("../../../fixtures/documents/failover-fields.json", import.meta.url), "utf8"),
);

async function openStore(): Promise<MemorySaver> {
  const saver = new MemorySaver();
  for (const [key, text] of Object.entries(fixture.documents))
    await saver.putDocument({ key, version: "v1", expected: null, value: new TextEncoder().encode(text) });
  return saver;
}

test("a held run is inserted by its ticket, after an entry without one", async () => {
  const saver = await openStore();
  await admitRun(saver, { runId: "a", threadId: "t" });
  const queue = new HeldRunQueue(saver, "t", systemPorts.ids);

  await queue.add({ runId: "b", ticket: 3 }, undefined);

  expect((await queue.list()).map(({ runId }) => runId)).toEqual(["a", "b", "c~wake1"]);
});

test("a held run whose wake run is gone is listed under its previous ID", async () => {
  const saver = await openStore();
  await admitRun(saver, { runId: "c", threadId: "t" });

  expect(await new HeldRunQueue(saver, "t", systemPorts.ids).list()).toEqual([{ runId: "c", ticket: 4 }]);
});

test("only a signal that is marked as delivered is removed", async () => {
  const inbox = new SignalInbox(await openStore(), "t", systemPorts);

  expect(await inbox.removeDelivered(new Set(["s1", "s2"]), [])).toBe(false);
  expect(await inbox.list()).toMatchObject([{ id: "s2", payload: 2 }]);
});

test("a child's record names the call that asked for it", () => {
  const spec = runSpecFromJson(JSON.parse(fixture.childSpec), new Uint8Array());

  expect(["first", "other"].map((key) => isForLostCall(spec, { start: { key } } as Child))).toEqual([false, true]);
});
