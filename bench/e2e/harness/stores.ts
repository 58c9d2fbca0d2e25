/** Starts an empty store for one deployment. Every server syncs to disk before it acknowledges a write. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import postgres from "postgres";
import { root } from "../../../scripts/command.ts";
import { freeAddresses } from "../../../test/support/free-port.ts";
import { startPostgres } from "../../../test/support/postgres.ts";
import { start } from "../../../test/support/process.ts";
import { startRedis } from "../../../test/support/redis.ts";
import { createBucket, startS3 } from "../../../test/support/s3.ts";

export type StoreKind = "postgres" | "redis" | "s3" | "sqlite" | "restate";

export interface Store {
  readonly url: string;
  readonly env?: Readonly<Record<string, string>>;
  /** The server process, if its CPU time is counted. */
  readonly pid?: number;
}

export async function startStore(kind: StoreKind, folder: string, cleanup: AsyncDisposableStack): Promise<Store> {
  if (kind === "sqlite") return { url: `sqlite://${join(folder, "runs.db")}` };
  if (kind === "restate") return await startRestate(folder, cleanup);
  if (kind === "redis") {
    const pidfile = join(folder, "redis.pid");
    const { url } = cleanup.use(await startRedis({ pidfile }));
    return { url, pid: Number(readFileSync(pidfile, "utf8")) };
  }
  const { url } = cleanup.adopt(await (kind === "s3" ? startS3() : startPostgres()), (server) => server.stop());
  if (kind === "postgres") {
    return { url, pid: await queryNumber(url, "SELECT split_part(pg_read_file('postmaster.pid'), chr(10), 1)") };
  }
  const { bucket, endpoint } = await createBucket(url);
  const { username, password } = new URL(url);
  return {
    url: `s3://${bucket}?endpoint=${endpoint}&path_style=true&bucket_region=us-east-1`,
    env: { AWS_ACCESS_KEY_ID: username, AWS_SECRET_ACCESS_KEY: password },
  };
}

async function startRestate(folder: string, cleanup: AsyncDisposableStack): Promise<Store> {
  const [ingress, admin, fabric] = (await freeAddresses(3)).map((address) => address.split(":")[1]!);
  const env = {
    AWS_EC2_METADATA_DISABLED: "true",
    RESTATE_DISABLE_TELEMETRY: "true",
    RESTATE_BASE_DIR: folder,
    RESTATE_NODE_NAME: "bench",
    RESTATE_LOG_FILTER: "warn",
    RESTATE_LISTEN_MODE: "tcp",
    RESTATE_BIND_IP: "127.0.0.1",
    RESTATE_ADVERTISED_HOST: "127.0.0.1",
    RESTATE_BIND_PORT: fabric!,
    RESTATE_INGRESS__BIND_PORT: ingress!,
    RESTATE_ADMIN__BIND_PORT: admin!,
  };
  const program = join(
    root,
    `tools/restate/node_modules/@restatedev/restate-server-linux-${process.arch}/bin/restate-server`,
  );
  const server = cleanup.adopt(
    await start(program, ["--no-logo"], { env }),
    async (child) => void (await child.kill()),
  );
  const url = `http://127.0.0.1:${ingress}`;
  const timeout = AbortSignal.timeout(120_000);
  while (!(await fetch(`${url}/restate/health`).catch(() => undefined))?.ok) {
    if (server.exitStatus || timeout.aborted) throw new Error(`Restate did not start:\n${server.output}`);
    await sleep(200);
  }
  return { url, pid: server.pid, env: { BENCH_RESTATE_ADMIN: `http://127.0.0.1:${admin}` } };
}

/** Runs a Postgres query that returns one number. */
export async function queryNumber(url: string, query: string): Promise<number> {
  const sql = postgres(url, { max: 1 });
  try {
    return Number((await sql.unsafe(query).values())[0]![0]);
  } finally {
    await sql.end();
  }
}
