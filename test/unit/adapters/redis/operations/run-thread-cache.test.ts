import { expect, test } from "vitest";
import { RunThreadCache } from "../../../../../adapters/redis/operations/run-thread-cache.ts";

test("caches the threads of at most the 10,000 most recent runs", () => {
  const cache = new RunThreadCache();
  const runs = Array.from({ length: 25_000 }, (_, index) => `run-${index}`);
  for (const runId of runs) cache.set(runId, "thread");
  const cached = runs.filter((runId) => cache.get(runId) === "thread");
  expect(cached.length).toBeGreaterThanOrEqual(9_000);
  expect(cached.length).toBeLessThanOrEqual(10_000);
  expect(cached).toEqual(runs.slice(-cached.length));
});
