/** An app that submits the jobs in its argument one after the other, prints "submitted", and serves until it is killed. */
import process from "node:process";
import { createApp } from "../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { RegionalSaver } from "../../../src/storage/savers.ts";
import { audit, type LineJob, sync } from "./line-graphs.ts";

export interface ReplicaOptions {
  /** A URL, or the Postgres URL of each zone. */
  readonly store: string | Readonly<Record<string, string>>;
  readonly cluster?: ConstructorParameters<typeof ClusterConfig>[0];
  readonly region?: string;
  readonly jobs: readonly LineJob[];
}

const { store, cluster, region, jobs } = JSON.parse(process.argv[2]!) as ReplicaOptions;
const openZones = (urls: object) =>
  new RegionalSaver(Object.fromEntries(Object.entries(urls).map(([zone, url]) => [zone, PostgresSaver.fromUrl(url)])));
const app = createApp({
  graphs: { sync, audit },
  store: typeof store === "string" ? store : openZones(store),
  ...(cluster?.topology !== "p2p" && { takeoverMs: 3_000 }),
  ...(cluster && { cluster: new ClusterConfig(cluster) }),
  ...(region && { region }),
});
await app.start();
for (const job of jobs)
  await app.graphs[job.graph].submit(job, {
    runId: job.runId,
    ...(job.runId.startsWith("eu::") && { residency: "eu" }),
  });
console.log("submitted");
