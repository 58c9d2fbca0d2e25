/** Reads the optional fields that release 0.4 added for failovers. Never regenerate the fixture. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { runSpecFromJson } from "../../../../src/storage/checkpoint/codec/run-spec-json.ts";
import type { Child } from "../../../../src/storage/waits/children/child-log-state.ts";
import { isForLostCall } from "../../../../src/storage/waits/children/late-admissions.ts";
import { migrate } from "../../../support/migrate.ts";
import { listSignalPayloads } from "../../../support/runs/signals.ts";

const fixture: { documents: Record<string, string>; childSpec: string } = JSON.parse(
  readFileSync(new URL("../../../fixtures/documents/waits/failover-fields.json", import.meta.url), "utf8"),
);

async function openStore(): Promise<MemorySaver> {
  const saver = new MemorySaver();
  for (const [key, text] of Object.entries(fixture.documents))
    await saver.putDocument({ key, version: "v1", expected: null, value: new TextEncoder().encode(text) });
  return saver;
}

test("a signal that is marked as delivered is not migrated", async () => {
  const saver = await openStore();

  await migrate(saver);

  expect(await listSignalPayloads(saver, "t")).toEqual([2]);
});

test("a child's record names the call that asked for it", () => {
  const spec = runSpecFromJson(JSON.parse(fixture.childSpec), new Uint8Array());

  expect(["first", "other"].map((key) => isForLostCall(spec, { start: { key } } as Child))).toEqual([false, true]);
});
