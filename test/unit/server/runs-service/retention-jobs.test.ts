import { expect, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { closeJobs, startJobs } from "../../../../src/server/runs-service/background-jobs.ts";
import { createRetentionJobs } from "../../../../src/server/runs-service/retention-jobs.ts";
import { RunExpiry, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { seedRun } from "../../../support/data-api.ts";

test.each([
  [{}, [0, 0]],
  [{ threadTtlMs: 10_000 }, [1, 0]],
  [{ runTtlMs: 10_000 }, [0, 1]],
])("a worker with %o runs only those sweeps, until it stops", async (options, counts) => {
  using threads = vi.spyOn(ThreadExpiry.prototype, "sweep");
  using runs = vi.spyOn(RunExpiry.prototype, "sweep");
  const ports = virtualPorts();
  const jobs = createRetentionJobs(new MemorySaver(), ports, options);
  startJobs(jobs, "worker");
  await ports.advance(1_500);
  await closeJobs(jobs);
  await ports.advance(10_000);
  expect([threads.mock.calls.length, runs.mock.calls.length]).toEqual(counts);
});

test.each(["threadTtlMs", "runTtlMs"])("workers that live for seconds apply %s from its second hour", async (name) => {
  const hourMs = 3_600_000;
  const ports = virtualPorts();
  const saver = new MemorySaver();
  for (const runId of ["old", "newest"]) await seedRun(saver, { runId, threadId: "t", atMs: 0 });
  const survivesWorker = async (ttlHours: number) => {
    const jobs = createRetentionJobs(saver, ports, { [name]: ttlHours * hourMs });
    startJobs(jobs, "worker");
    await ports.advance(5_000);
    await closeJobs(jobs);
    await ports.advance(hourMs);
    return (await saver.getRun("old")) !== undefined;
  };
  expect([await survivesWorker(48), await survivesWorker(24), await survivesWorker(24)]).toEqual([true, true, false]);
});
