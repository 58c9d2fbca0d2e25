/** Every combination of store and transport. */

import { RestProxy } from "../../support/redis/redis-rest.ts";
import { sharedRedis } from "../../support/redis.ts";
import { Cluster, type StoreKind } from "../cluster/support/cluster.ts";

export interface StoreVariant {
  readonly store: string;
  readonly kind: StoreKind;
  /** Connects through an Upstash-style REST API. */
  readonly rest?: true;
}

export const storeVariants: readonly StoreVariant[] = [
  { store: "SQLite", kind: "sqlite" },
  { store: "Postgres", kind: "postgres" },
  { store: "Redis", kind: "redis" },
  { store: "Redis over REST", kind: "redis", rest: true },
  { store: "S3", kind: "s3" },
];

export interface OpenStoreVariant extends AsyncDisposable {
  readonly cluster: Cluster;
}

/** Opens a cluster with a fresh store and no workers. */
export async function openStoreVariant({ kind, rest }: StoreVariant): Promise<OpenStoreVariant> {
  const proxy = rest && (await RestProxy.start(await sharedRedis()));
  const prefix = Math.random().toString(36).slice(2);
  const url = proxy && `upstash+${proxy.url.replace("://", `://:${proxy.token}@`)}?agentmatic_prefix=${prefix}`;
  const cluster = await Cluster.open(kind, url ? { url } : {});
  return {
    cluster,
    async [Symbol.asyncDispose]() {
      await cluster.close();
      await proxy?.[Symbol.asyncDispose]();
    },
  };
}
