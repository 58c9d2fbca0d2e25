import { expect, test } from "vitest";
import { RunThreadCache } from "../../../../adapters/redis/operations/run-thread-cache.ts";

test("caches the threads of at most the 10,000 most recent runs", () => {
  const places = new RunThreadCache();
  const runs = Array.from({ length: 25_000 }, (_, index) => `run-${index}`);
  for (const runId of runs) places.set(runId, "thread");
  const kept = runs.filter((runId) => places.get(runId) === "thread");
  expect(kept.length).toBeGreaterThanOrEqual(9_000);
  expect(kept.length).toBeLessThanOrEqual(10_000);
  expect(kept).toEqual(runs.slice(-kept.length));
});
