// R2 may take one write a second to a key, and answer the others with 429: https://developers.cloudflare.com/r2/platform/limits/
import { expect, test } from "vitest";
import { S3Saver } from "../../../../../adapters/s3/mod.ts";
import { admitAndClaim, commitFinalStep, commitStep } from "../../../../../src/testing/conformance/fixtures.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";
import { errorWith } from "../../../../support/error-matchers.ts";
import { MemoryBucket } from "../../../../support/s3/s3-memory-bucket.ts";
import { replayable } from "../../../../support/seed.ts";

test("sets up and writes to a bucket that allows one write per second per key", () =>
  replayable(async (random) => {
    const ports = virtualPorts({ random });
    const bucket = new MemoryBucket();
    bucket.throttledBy = ports.clock;
    const saver = new S3Saver({ bucket: "runs", client: bucket.client(), ports });
    // Loads the SDK, which takes real time.
    await expect(saver.identity()).rejects.toThrow(errorWith("FailedPrecondition", {}, "setup()"));
    const twoRuns = async () => {
      await saver.setup();
      for (const runId of ["first", "second"]) {
        const holding = await admitAndClaim(saver, { threadId: "thread", runId });
        await commitStep(saver, holding);
        await commitFinalStep(saver, holding);
      }
      return [await saver.beat("member"), await saver.beat("member"), (await saver.head("thread"))?.seq];
    };
    expect(await ports.settle(twoRuns())).toEqual([1, 2, 4]);
  }));
