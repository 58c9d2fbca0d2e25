// P2, P6, P22: processes that compete for a thread and coordinate only through the bucket.
import { join } from "node:path";
import { expect, test } from "vitest";
import { S3Saver } from "../../../../adapters/s3/mod.ts";
import {
  admitRun,
  claimRequest,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { type Child, run, start } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { createBucket, sharedUrl } from "../../../support/s3.ts";

/** So many commits that a writer stops only when it is fenced out. */
const endless = 1_000_000;

test("P2, P6, P22: a fenced-out process writes nothing more, and its acknowledged commits are kept", async () => {
  const { bucket, options } = await createBucket();
  const prefix = "processes";
  await using saver = new S3Saver({ ...options(), prefix });
  await saver.setup();
  const record = await admitRun(saver);
  const { runId, threadId } = record.spec;
  const url = process.env.AGENTMATIC_TEST_S3 ?? (await sharedUrl());
  const child = (name: string): Promise<Child> =>
    start(process.execPath, [
      join(import.meta.dirname, "child-process.ts"),
      url,
      bucket,
      prefix,
      runId,
      name,
      String(endless),
    ]);
  const first = await child("a");
  await first.line(/^done a-10$/, { timeoutMs: 60_000 });
  const second = await child("b");
  const [, seen] = await second.line(/^claimed 2 (\d+)$/, { timeoutMs: 60_000 });
  await first.line(/^over FencedOut$/, { timeoutMs: 60_000 });
  await second.line(/^done b-/, { timeoutMs: 60_000 });
  // Freezes the writer at an arbitrary point before taking over.
  process.kill(second.pid, "SIGSTOP");
  const third = toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, runId))));
  expect(third.fence.epoch).toBe(3);
  const commit = nextCommit(third, { checkpointId: "c" });
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  process.kill(second.pid, "SIGCONT");
  await second.line(/^over FencedOut$/, { timeoutMs: 60_000 });
  const ids = (await saver.list({ threadId, limit: 1_000 })).map(({ checkpoint }) => checkpoint.checkpointId).reverse();
  const acknowledged = (writer: Child) => [...writer.output.matchAll(/^done (\S+)$/gm)].map(([, id]) => id!);
  const [ofFirst, ofSecond] = [ids.filter((id) => id.startsWith("a-")), ids.filter((id) => id.startsWith("b-"))];
  expect(ids).toEqual([...ofFirst, ...ofSecond, "c"]);
  expect(ofFirst.length).toBe(Number(seen));
  expect(ofFirst.slice(0, acknowledged(first).length)).toEqual(acknowledged(first));
  expect(ofSecond.slice(0, acknowledged(second).length)).toEqual(acknowledged(second));
  // An in-flight commit may have been applied before the claim without being acknowledged.
  expect(ofSecond.length - acknowledged(second).length).toBeLessThanOrEqual(1);
}, 180_000);

test.each(runtimes())(
  "claims and commits on $name",
  async ({ command }) => {
    const { bucket, options } = await createBucket();
    await using saver = new S3Saver({ ...options(), prefix: "runtimes" });
    await saver.setup();
    const record = await admitRun(saver);
    const url = process.env.AGENTMATIC_TEST_S3 ?? (await sharedUrl());
    const file = join(import.meta.dirname, "child-process.ts");
    const { cmd, args } = command([file, url, bucket, "runtimes", record.spec.runId, "r", "70"]);
    const { code, output } = await run(cmd, args);
    expect(code, output).toBe(0);
    expect(output).toContain("over all");
    expect((await saver.list({ threadId: record.spec.threadId, limit: 100 })).length).toBe(70);
  },
  60_000,
);
