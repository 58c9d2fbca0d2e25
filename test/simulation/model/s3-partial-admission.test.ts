/** Races a partially written admission against other admissions of the same run ID with different inputs. */
import { ListObjectsV2Command } from "@aws-sdk/client-s3";
import { expect, test } from "vitest";
import { maxTailEntries } from "../../../adapters/s3/history/paged-log.ts";
import { S3Saver } from "../../../adapters/s3/mod.ts";
import { admitAndClaim, admitRun, commitStep, endState } from "../../../src/testing/conformance/fixtures.ts";
import { MemoryBucket } from "../../support/s3/s3-memory-bucket.ts";
import { Gate } from "./pausable-stores.ts";

/** The number of requests that an admission makes before it writes the head. */
const requestsBeforeHead = 3;
/** Exceeds the number of requests in a competing admission. */
const maxRequests = 30;
const run = (inputHash: string, threadId = "t") => ({ runId: "r", threadId, inputHash });

/** Returns undefined if the run ID already exists with a different input. */
function ignoreAlreadyExists<T>(admission: Promise<T>): Promise<T | undefined> {
  return admission.catch((thrown) => {
    expect(thrown).toMatchObject({ code: "AlreadyExists" });
    return undefined;
  });
}

async function startPartialAdmission() {
  const objects = new MemoryBucket();
  const saver = new S3Saver({ bucket: "halves", client: objects.client() });
  await saver.setup();
  /** Starts an admission, pauses it, and returns a function that resumes it. */
  const paused = async (inputHash: string, after: number) => {
    const gate = new Gate();
    const slow = new S3Saver({ bucket: "halves", client: objects.client(() => gate.pass()) });
    await slow.head("any");
    const { reached, open } = gate.close(after, false);
    const result = ignoreAlreadyExists(admitRun(slow, run(inputHash)));
    await Promise.race([reached, result]);
    return () => {
      open();
      return result;
    };
  };
  const first = await paused("first", requestsBeforeHead);
  await expect.poll(() => objects.bodies.some((body) => body.includes("first"))).toBe(true);
  expect(await saver.getRun("r")).toBeUndefined();
  return { objects, saver, paused, first };
}

test("rolling back a partial admission leaves no thread or live marker", async () => {
  const { objects, saver } = await startPartialAdmission();
  await admitRun(saver, run("rival", "elsewhere"));
  expect(await saver.expire({ beforeMs: Number.MAX_SAFE_INTEGER, limit: 10 })).toEqual([]);
  const { Contents = [] } = await objects.client().send(new ListObjectsV2Command({ Bucket: "halves" }));
  expect(Contents.filter(({ Key }) => Key?.includes("live/"))).toHaveLength(1);
});

test("does not mistake a finished run that is no longer in the head for a partial admission", async () => {
  for (let after = 0; after < maxRequests; after++) {
    const { saver, paused, first } = await startPartialAdmission();
    const rival = await paused("rival", after);
    const record = await first();
    if (record) {
      await saver.updateRun("r", endState(record, "cancelled"));
      const next = await admitAndClaim(saver, { threadId: "t" });
      for (let step = 0; step <= maxTailEntries; step++) await commitStep(saver, next);
    }
    const accepted = [record, await rival()].flatMap((admitted) => admitted?.spec.inputHash ?? []);
    expect(accepted, `after ${after} requests`).toEqual([(await saver.getRun("r"))?.spec.inputHash]);
  }
});

test("a delayed rollback does not delete a run that has since been admitted", async () => {
  for (let after = 0; after < maxRequests; after++) {
    const { saver, paused, first } = await startPartialAdmission();
    const rival = await paused("rival", after);
    const third = await ignoreAlreadyExists(admitRun(saver, run("third")));
    if (third) {
      await saver.updateRun("r", endState(third, "cancelled"));
      await saver.deleteRun("r");
    }
    const accepted = [await first(), await rival()].flatMap((admitted) => admitted?.spec.inputHash ?? []);
    expect(accepted, `after ${after} requests`).toEqual([(await saver.getRun("r"))?.spec.inputHash]);
  }
});
