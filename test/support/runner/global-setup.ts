// Runs once in vitest's main process and shares Postgres and S3 servers with the test processes. Each server starts on
// first use, so unit tests start none.
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SharedServer } from "../postgres.ts";
import { type S3Server, startS3 } from "../s3.ts";

export async function setup(): Promise<(() => Promise<void>) | undefined> {
  // vitest calls this for each project of its configuration; one broker serves all of them.
  if (process.env.AGENTMATIC_TEST_BROKER) return undefined;
  const shared = new SharedServer();
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-tests-"));
  const path = join(folder, "broker");
  const broker = createServer((socket) => {
    socket.on("error", () => {});
    shared.createDatabase().then(
      (url) => socket.end(JSON.stringify({ url })),
      (error: Error) => socket.end(JSON.stringify({ error: error.message })),
    );
  });
  await new Promise<void>((resolve) => broker.listen(path, resolve));
  broker.unref();
  process.env.AGENTMATIC_TEST_BROKER = path;
  // Without the cache, every spawned process spends most of its startup stripping types.
  process.env.NODE_COMPILE_CACHE ??= join(tmpdir(), "agentmatic-compile-cache");
  let s3: Promise<S3Server> | undefined;
  const s3Path = join(folder, "s3-broker");
  const s3Broker = createServer((socket) => {
    socket.on("error", () => {});
    s3 ??= startS3();
    s3.then(
      ({ url }) => socket.end(JSON.stringify({ url })),
      (error: Error) => socket.end(JSON.stringify({ error: error.message })),
    );
  });
  await new Promise<void>((resolve) => s3Broker.listen(s3Path, resolve));
  s3Broker.unref();
  process.env.AGENTMATIC_TEST_S3_BROKER = s3Path;
  return async () => {
    delete process.env.AGENTMATIC_TEST_BROKER;
    delete process.env.AGENTMATIC_TEST_S3_BROKER;
    broker.close();
    s3Broker.close();
    await shared.stop();
    await (await s3?.catch(() => undefined))?.stop();
    rmSync(folder, { recursive: true, force: true });
  };
}
