import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { addNote, initialState } from "../../../../src/run/lifecycle/state-transitions.ts";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import { readUsage } from "../../../../src/storage/model-calls/read-usage.ts";

test("reads the stored totals of a run that made one model call before a hand-off and one after it", async () => {
  const text = readFileSync(new URL("../../../fixtures/usage/handed-off-run.json", import.meta.url), "utf8");
  const { run, commits } = JSON.parse(text, (_, value) => (value?.utf8 ? new TextEncoder().encode(value.utf8) : value));
  const saver = new MemorySaver();
  saver.commits = async ({ afterSeq }) => commits.filter(({ seq }: { seq: number }) => seq > afterSeq);

  expect(await readUsage(saver, run)).toEqual({ calls: 2, inputTokens: 200, outputTokens: 20, cost: 0 });
});

test("reads the stored subtotal of a migrated run's expired records", async () => {
  const saver = new MemorySaver();
  const value = new Uint8Array(readFileSync(new URL("../../../fixtures/usage/subtotal.json", import.meta.url)));
  await saver.putDocument({ key: "usage/r", value, version: "1", expected: null });
  saver.commits = async () => [];
  const formerRecords = [{ runId: "r~wake8", ticket: 9, atMs: 2 }];
  const noted = addNote({ state: initialState(null) }, { formerRecords }, 2);
  const state = { ...noted, base: null, attempt: 9, woken: { attempt: 9, atMs: 2 } };
  const run = { ticket: 1, spec: { runId: "r", threadId: "t", createdAtMs: 1 }, state } as RunRecord;

  expect(await readUsage(saver, run)).toEqual({ calls: 7, inputTokens: 700, outputTokens: 70, cost: 0.5 });
});
