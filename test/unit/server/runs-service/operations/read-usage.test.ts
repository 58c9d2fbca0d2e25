import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MemorySaver } from "../../../../../src/mod.ts";
import { readUsage } from "../../../../../src/server/runs-service/operations/read-usage.ts";

test("reads the stored totals of a run that made one model call before a hand-off and one after it", async () => {
  const text = readFileSync(new URL("../../../../fixtures/usage/handed-off-run.json", import.meta.url), "utf8");
  const { run, commits } = JSON.parse(text, (_, value) => (value?.utf8 ? new TextEncoder().encode(value.utf8) : value));
  const saver = new MemorySaver();
  saver.commits = async ({ afterSeq }) => commits.filter(({ seq }: { seq: number }) => seq > afterSeq);

  expect(await readUsage(saver, [run])).toEqual({ calls: 2, inputTokens: 200, outputTokens: 20, cost: 0 });
});
