/** A tenant's EU run spreads a tree of children over real processes, which are killed and replaced meanwhile. */

import { mkdirSync, statSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { connectRuns } from "../../../adapters/cluster/mod.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { eachRun } from "../../../src/run/store/run-store-interface.ts";
import { freeAddresses } from "../../support/free-port.ts";
import type { Child } from "../../support/process.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { Cluster, readyz, type WorkerProcess } from "./support/cluster.ts";
import { cleanVerdict } from "./support/durability-checker.ts";
import { branchCount, type Quota, releaseVariable } from "./tree-graphs.ts";

type Topology = "coordinator-worker" | "p2p";

const leafCount = 1_000;
const regions = ["eu-west-1", "eu-central-1", "us-east-1"] as const;
const graphs = join(import.meta.dirname, "tree-graphs.ts");
const cli = join(import.meta.dirname, "../../../bin/agentmatic.ts");
const takeover = ["--takeover-ms", "3000"];
const timeoutMs = 120_000;

test.each(sampled<Topology>(["coordinator-worker", "p2p"]))(
  "%s: no child is lost, admitted twice or run outside the EU under kills and a rolling deploy",
  async (topology) => {
    await using cluster = await Cluster.open("postgres", { region: regions[0] });
    const fleet = new Fleet(cluster, topology, await freeAddresses(regions.length + 1));
    await fleet.start();
    const quota: Quota = { allowed: join(cluster.folder, "allowed"), used: join(cluster.folder, "used") };
    for (const file of Object.values(quota)) writeFileSync(file, "");
    {
      await using runs = connectRuns(fleet.apiAddress);
      const context = { caller: "acme", user: "ilse", residency: { regions: ["eu"] } };
      await runs.submit({ graph: "tree", runId: "root", input: { leafCount }, context, settings: { context: quota } });
    }

    const faults = [
      () => fleet.killWorker(1),
      () => fleet.killCoordinator(),
      ...regions.map((_, index) => () => fleet.upgradeWorker(index)).reverse(),
    ];
    const share = Math.floor(leafCount / (faults.length + 1));
    for (const [index, fault] of faults.entries()) {
      truncateSync(quota.allowed, (index + 1) * share);
      const used = () => statSync(quota.used).size;
      const what = () => `progress before fault ${index}, after ${used()} leaves`;
      await until(() => used() >= (index + 0.25) * share, { what, timeoutMs });
      await fault();
    }
    truncateSync(quota.allowed, 2 * leafCount);

    await using runs = connectRuns(fleet.apiAddress);
    const { run, output } = await runs.wait("root", {}, AbortSignal.timeout(timeoutMs));
    expect(run.status, JSON.stringify(run.error)).toBe("succeeded");
    const results = output as { index: number; runId: string }[];
    expect(results.map(({ index }) => index)).toEqual([...Array(leafCount).keys()]);

    const records: RunRecord[] = [];
    for await (const record of eachRun(cluster.saver, { limit: 1_000 })) records.push(record);
    const admitted = (name: string) =>
      records.flatMap(({ spec }) => (spec.graph.name === name && spec.kind === "input" ? spec.runId : []));
    expect(admitted("branch")).toHaveLength(branchCount);
    expect(admitted("leaf").sort()).toEqual(results.map(({ runId }) => runId).sort());
    cluster.accepted.push(...admitted("leaf"));
    expect(await cluster.verdict()).toMatchObject(cleanVerdict(leafCount));

    const owners = records.map(({ spec }) => `${spec.caller} ${spec.user} ${spec.residency?.regions[0]}`);
    expect(new Set(owners)).toEqual(new Set(["acme ilse eu"]));
    const executedIn = cluster.starts().map(({ pid }) => fleet.regionOf((worker) => worker.pid === pid));
    const claimedIn = records.flatMap(({ state }) => fleet.regionOf(({ id }) => id === state.owner) ?? []);
    expect(new Set([...executedIn, ...claimedIn])).toEqual(new Set(regions.slice(0, 2)));
  },
  400_000,
);

/** One worker in each region. The first peer, or else a server, has the runs API and coordinates the root run. */
class Fleet {
  readonly apiAddress: string;
  readonly #cluster: Cluster;
  readonly #topology: Topology;
  readonly #addresses: readonly string[];
  readonly #workers: WorkerProcess[] = [];
  #server: Child | undefined;

  constructor(cluster: Cluster, topology: Topology, [server, ...workers]: readonly string[]) {
    this.#cluster = cluster;
    this.#topology = topology;
    this.#addresses = workers;
    this.apiAddress = topology === "p2p" ? workers[0]! : server!;
  }

  async start(): Promise<void> {
    await Promise.all(regions.map((_, index) => this.#startWorker(index, "1")));
    if (this.#topology !== "p2p") await this.#startServer();
  }

  async killWorker(index: number): Promise<void> {
    await this.#workers[index]!.child.kill();
    await this.#startWorker(index, "1");
  }

  async killCoordinator(): Promise<void> {
    if (!this.#server) return await this.killWorker(0);
    await this.#server.kill();
    await this.#startServer();
  }

  async upgradeWorker(index: number): Promise<void> {
    await this.#workers[index]!.child.stop(timeoutMs);
    await this.#startWorker(index, "2");
  }

  /** Looks among all the workers that have ever run. */
  regionOf(matches: (worker: WorkerProcess) => boolean): string | undefined {
    return regions[this.#addresses.indexOf(this.#cluster.workers.find(matches)?.address ?? "")];
  }

  async #startWorker(index: number, release: string): Promise<void> {
    const listen = this.#addresses[index]!;
    const dataDir = join(this.#cluster.folder, `peer-${index}`);
    mkdirSync(dataDir, { recursive: true });
    const peerFlags = ["--peers", this.#addresses.join(), "--id", listen, "--data-dir", dataDir, ...takeover];
    const worker = await this.#cluster.startWorker({
      listen,
      graphs,
      region: regions[index]!,
      drainMs: 200,
      leaseMs: 3_000,
      env: { [releaseVariable]: release },
      flags: this.#topology === "p2p" ? [...peerFlags, "--consensus", "raft"] : [],
    });
    this.#workers[index] = worker;
    await until(async () => (await readyz(worker).catch(() => 0)) === 200, { what: `worker ${index}`, timeoutMs });
  }

  async #startServer(): Promise<void> {
    const flags = ["--listen", this.apiAddress, "--workers", this.#addresses.join(), "--region", regions[0]];
    flags.push("--store", this.#cluster.url, "--no-console", ...takeover);
    this.#server = await this.#cluster.spawn([cli, "serve", graphs, ...flags]);
    await waitForWorker(this.#server, { timeoutMs });
  }
}
