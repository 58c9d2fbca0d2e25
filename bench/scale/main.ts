/** `node bench/scale/main.ts search|backlog|fleet|spread|children [SIZE]`. The size counts threads, runs or workers. */

import process from "node:process";
import { buildIfNeeded } from "../../scripts/build.ts";
import { markdownTable, type Row } from "../e2e/harness/report.ts";
import { backlog } from "./backlog.ts";
import { BenchCluster } from "./bench-cluster.ts";
import { children, spread } from "./children.ts";
import { fleet } from "./fleet.ts";
import { search } from "./search.ts";

const [name = "", size] = process.argv.slice(2);
const workload = new Map(Object.entries({ search, backlog, fleet, spread, children })).get(name);
if (!workload || !/^[1-9]\d*$/.test(size ?? "1"))
  throw new Error("Usage: node bench/scale/main.ts search|backlog|fleet|spread|children [SIZE]");

const build = await buildIfNeeded();
if (!build.ok) throw new Error(build.output);
await using cluster = await BenchCluster.start();
const rows: Row[] = [];
for await (const row of workload(cluster, size === undefined ? undefined : Number(size))) {
  // Large sizes take many minutes, so each row is also shown at once.
  console.error(JSON.stringify(row));
  rows.push(row);
}
console.log(markdownTable(rows));
