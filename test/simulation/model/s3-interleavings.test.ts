/**
 * Checks the S3 saver against the model with randomly delayed requests. An in-memory bucket allows far more
 * interleavings than a real server would.
 */
import fc from "fast-check";
import { test } from "vitest";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { MemoryBucket } from "../../support/s3/s3-memory-bucket.ts";
import { givenPath, replayable, scaled } from "../../support/seed.ts";
import { operations } from "./generate-operations.ts";
import { ModelChecker } from "./model-checker.ts";

const limitMs = scaled(30_000, 600_000);
const maxRuns = scaled(15, 100_000);
const maxSteps = 100;
/** The maximum delay of a request, in event loop turns. */
const maxDelayTurns = 9;

test(
  "S3: matches the reference model when requests interleave randomly",
  async () => {
    await replayable(async (_random, seed) => {
      let calls = 0;
      const turns = fc.infiniteStream(fc.nat(maxDelayTurns));
      const property = fc.asyncProperty(operations(maxSteps), turns, async (steps, waits) => {
        const objects = new MemoryBucket();
        const delay = async () => {
          for (let left = waits.next().value ?? 0; left > 0; left--)
            await new Promise((resolve) => setImmediate(resolve));
        };
        const clients = ["a", "b", "c"].map(() => new S3Saver({ bucket: "model", client: objects.client(delay) }));
        await clients[0]!.setup();
        const checker = new ModelChecker(clients, "m-");
        await checker.run(steps);
        await checker.compareState();
        await checker.cleanUp();
        calls += checker.calls;
      });
      const path = givenPath();
      const end = path === undefined ? { interruptAfterTimeLimit: limitMs } : { path };
      await fc.assert(property, { numRuns: maxRuns, seed, ...end });
      console.log(`s3 in memory, seed ${seed}: ${calls} calls`);
    });
  },
  limitMs * 2 + 60_000,
);
