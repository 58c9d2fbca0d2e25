import process from "node:process";
import { expect, onTestFinished, test, vi } from "vitest";
import { stderrLogger } from "../../../../../adapters/host/logging/stderr-logger.ts";

test("each lost line is reported once, even while writes are pending", () => {
  const write = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  onTestFinished(() => write.mockRestore());
  const logger = stderrLogger("info", "json");
  for (const message of ["lost", "also lost"]) {
    logger.log("info", message);
    (write.mock.lastCall![1] as unknown as (error: Error) => void)(new Error("ENOSPC"));
  }
  for (const message of ["written", "also written"]) logger.log("info", message);
  expect(write.mock.calls.map(([line]) => JSON.parse(String(line)).lostLines)).toEqual([undefined, 1, 2, undefined]);
});
