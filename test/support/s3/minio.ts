// Runs a temporary MinIO server on a free loopback port. Unlike Ceph's gateway, it stores objects as files.
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findProgram } from "../../../scripts/install/debs.ts";
import { freePort } from "../free-port.ts";
import { type Child, start } from "../process.ts";
import type { S3Server } from "../s3.ts";
import { requireTool } from "../tools.ts";

const startTimeoutMs = 30_000;

export function findMinio(): string | undefined {
  return findProgram(join(import.meta.dirname, "..", "..", "..", "tools", "minio"), "minio")?.path;
}

export async function startMinio(): Promise<S3Server> {
  const program = requireTool("minio", findMinio);
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-minio-"));
  const [key, secret] = [randomBytes(8).toString("hex"), randomBytes(16).toString("hex")];
  const address = `127.0.0.1:${await freePort()}`;
  // Disables the console, which would listen on all interfaces, and the update check.
  const env = { MINIO_ROOT_USER: key, MINIO_ROOT_PASSWORD: secret, MINIO_BROWSER: "off", MINIO_UPDATE: "off" };
  const flags = ["--address", address, "--certs-dir", join(folder, "certs")];
  let child: Child | undefined;
  const server: S3Server = {
    url: `http://${key}:${secret}@${address}`,
    async start() {
      child = await start(program, ["server", ...flags, join(folder, "data")], { env });
      await child.line(/^API: /, { timeoutMs: startTimeoutMs });
    },
    async kill() {
      await child?.kill();
    },
    async stop() {
      await server.kill();
      rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
    },
  };
  try {
    await server.start();
    return server;
  } catch (error) {
    await server.stop();
    throw error;
  }
}
