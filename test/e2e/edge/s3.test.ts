import { join } from "node:path";
import { expect, test } from "vitest";
import { connectRuns } from "../../../adapters/edge/mod.ts";
import { bundleHandler, startWorkerd } from "../../support/runtimes/workerd.ts";
import { createBucket, dropBucket, sharedUrl } from "../../support/s3.ts";

test("a handler in workerd stores its threads in S3", async () => {
  const { origin, username, password } = new URL(process.env.AGENTMATIC_TEST_S3 ?? (await sharedUrl()));
  const bucket = await createBucket();
  const env = { ENDPOINT: origin, BUCKET: bucket.bucket, KEY: username, SECRET: password };
  const code = await bundleHandler(join(import.meta.dirname, "s3-app.ts"));
  await using worker = await startWorkerd(code, env);
  const runs = connectRuns(worker.url);
  const { runId, threadId } = await runs.submit({ graph: "trip", input: { place: "Rome", stepMs: 10 } });
  expect(await runs.wait(runId), worker.child.output).toMatchObject({ run: { status: "interrupted" } });
  const { output } = await runs.wait((await runs.resume({ threadId, answer: "yes" })).runId);
  expect(output).toMatchObject({ log: ["pack", "book", "go", "yes"] });
  expect((await runs.list()).runs).toHaveLength(1);
  await using withoutParser = await startWorkerd(code, { ...env, WITHOUT_PARSER: "1" });
  await expect(connectRuns(withoutParser.url).list()).rejects.toThrow("@xmldom/xmldom");
  await dropBucket(bucket);
});
