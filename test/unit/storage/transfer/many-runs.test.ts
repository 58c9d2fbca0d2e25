import { expect, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { readThread } from "../../../../src/storage/transfer/export/read-thread.ts";
import { admitAndClaim, commitFinalStep } from "../../../../src/testing/conformance/fixtures.ts";

/** Reads a thread whose runs have inputs of these sizes, and returns the size of each page of runs. */
async function pageSizes(inputBytes: readonly number[]): Promise<number[]> {
  const saver = new MemorySaver();
  const callers = inputBytes.map((_, index) => String(index).padStart(5, "0"));
  for (const [index, caller] of callers.entries()) {
    const input = new Uint8Array(inputBytes[index]!);
    await commitFinalStep(saver, await admitAndClaim(saver, { threadId: "t", runId: caller, caller, input }));
  }
  const listRuns = vi.spyOn(saver, "listRuns");
  expect((await readThread(saver, "t").next()).value).toMatchObject({ callers });
  return listRuns.mock.settledResults.map(({ value }) => value.length);
}

test("an export finds every caller of thousands of runs in few pages", async () => {
  expect((await pageSizes(Array(3_000).fill(10))).length).toBeLessThan(10);
});

test("an export does not grow its pages after it sees a large input", async () => {
  const [first, ...later] = await pageSizes([1024 * 1024, ...Array(300).fill(10)]);
  expect(later.length).toBeGreaterThan(1);
  expect(Math.max(...later)).toBeLessThanOrEqual(first!);
});
