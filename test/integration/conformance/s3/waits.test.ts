// Runs the cases of `Saver.waits` on an in-memory bucket, whose timing differs from a server's.
import { saverCases } from "../../../../src/testing/mod.ts";
import { MemoryBucket } from "../../../support/s3/s3-memory-bucket.ts";
import { runSuite } from "../run-suite.ts";
import { contextOn } from "../s3.ts";

const cases = saverCases.filter(({ rules }) => rules.some((rule) => /^P3[6-9]$/.test(rule)));

async function create() {
  const objects = new MemoryBucket();
  return await contextOn({ options: () => ({ bucket: "waits", client: objects.client() }) });
}

runSuite("the waits of s3 in memory", create, undefined, cases);
