import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import { readUsage } from "../../../../src/storage/model-calls/read-usage.ts";
import { readUnreportedUsage } from "../../../../src/storage/model-calls/unreported-usage.ts";

test("reads the stored totals of a run that made one model call before a hand-off and one after it", async () => {
  const text = readFileSync(new URL("../../../fixtures/usage/handed-off-run.json", import.meta.url), "utf8");
  const { run, commits } = JSON.parse(text, (_, value) => (value?.utf8 ? new TextEncoder().encode(value.utf8) : value));
  const saver = new MemorySaver();
  saver.commits = async ({ afterSeq }) => commits.filter(({ seq }: { seq: number }) => seq > afterSeq);

  expect(await readUsage(saver, [run])).toEqual({ calls: 2, inputTokens: 200, outputTokens: 20, cost: 0 });
});

test("reads the stored subtotal of a chain's expired runs", async () => {
  const saver = new MemorySaver();
  const value = new Uint8Array(readFileSync(new URL("../../../fixtures/usage/subtotal.json", import.meta.url)));
  await saver.putDocument({ key: "usage/r", value, version: "1", expected: null });
  const runs = [1, 9].map((ticket) => ({ ticket, spec: { chain: { id: "r" } }, state: {} }) as RunRecord);

  expect(await readUnreportedUsage(saver, runs)).toEqual({ calls: 7, inputTokens: 700, outputTokens: 70, cost: 0.5 });
});
