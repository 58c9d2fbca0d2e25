/** Simulates store outages. The store comes back with every write that it acknowledged. */
import { join } from "node:path";
import type { Child } from "../../../support/process.ts";
import { startRedis } from "../../../support/redis.ts";
import { Cluster, type StoreKind } from "./cluster.ts";
import { RestartablePostgres } from "./restartable-postgres.ts";

/** Longer than any outage, so the lock is only released by killing its holder. */
const maxLockMs = 600_000;

export interface StoreOutage extends AsyncDisposable {
  readonly cluster: Cluster;
  /** Starts the outage by crashing the server or, for SQLite, locking the file from another process. */
  takeDown(): Promise<void>;
  restore(): Promise<void>;
}

/** Opens a cluster on a dedicated store that the test can take down. */
export async function openStoreOutage(kind: StoreKind): Promise<StoreOutage> {
  if (kind === "sqlite") return lockable(await Cluster.open(kind));
  const server = kind === "postgres" ? await postgres() : await redis();
  const cluster = await Cluster.open(kind, { url: server.url });
  return {
    cluster,
    takeDown: server.crash,
    restore: server.up,
    async [Symbol.asyncDispose]() {
      await cluster.close();
      await server.end();
    },
  };
}

async function postgres() {
  const server = await RestartablePostgres.start();
  const end = () => server[Symbol.asyncDispose]();
  return { url: server.url, crash: () => server.crash(), up: () => server.up(), end };
}

async function redis() {
  const server = await startRedis();
  const end = () => server[Symbol.asyncDispose]();
  return { url: server.url, crash: () => server.kill(), up: () => server.start(), end };
}

function lockable(cluster: Cluster): StoreOutage {
  let holder: Child | undefined;
  return {
    cluster,
    async takeDown() {
      holder = await cluster.spawn([
        join(import.meta.dirname, "sqlite-lock-holder.ts"),
        cluster.path,
        String(maxLockMs),
      ]);
      await holder.line(/^held$/, { timeoutMs: 60_000 });
    },
    async restore() {
      await holder?.kill();
    },
    [Symbol.asyncDispose]: () => cluster.close(),
  };
}
