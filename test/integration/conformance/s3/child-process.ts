// A child process that commits in a loop. Arguments: URL BUCKET PREFIX RUN NAME COMMITS. It prints `done ID` for each
// commit and `over CODE` when it stops.
import { setTimeout as sleep } from "node:timers/promises";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import {
  advanceHead,
  claimRequest,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { clientOf } from "../../../support/s3.ts";

const [url = "", bucket = "", prefix = "", runId = "", name = "", commits = ""] = process.argv.slice(2);
await using saver = new S3Saver({ bucket, prefix, client: clientOf(new URL(url)) });
const request = claimRequest(await requireRun(saver, runId));
/** Like a worker, repeats a claim that has lost every race against a busy writer. */
const claim = (): ReturnType<S3Saver["claim"]> =>
  saver.claim(request).catch((error) => (error.code === "Unavailable" ? claim() : Promise.reject(error)));
const held = toHeldClaim(await claim());
console.log(`claimed ${held.fence.epoch} ${held.head.seq}`);
const paceMs = 10;
for (let count = 0; count < Number(commits); count++) {
  // Simulates node execution time, which gives another process a chance to claim the thread.
  await sleep(paceMs);
  const commit = nextCommit(held, { checkpointId: `${name}-${held.head.seq + 1}` });
  const [result] = await saver.commit([commit]);
  if (!result?.ok) {
    console.log(`over ${result?.error.code}`);
    process.exit(0);
  }
  advanceHead(held, commit);
  console.log(`done ${commit.checkpoint!.checkpointId}`);
}
console.log("over all");
