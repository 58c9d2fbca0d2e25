/** Keys and a shared limit on every store and topology, while real processes are killed and then sent nothing. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { freePort } from "../../support/free-port.ts";
import { createDatabase } from "../../support/postgres.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { type LineEvent, type LineJob, vendorLimit } from "./line-graphs.ts";
import type { ReplicaOptions } from "./line-replica.ts";
import { Cluster, type WorkerOptions, type WorkerProcess } from "./support/cluster.ts";

const graphs = join(import.meta.dirname, "line-graphs.ts");
const waiting = { timeoutMs: 120_000, everyMs: 20 };

function createJobs({ folder }: Cluster, prefix = ""): LineJob[] {
  const logFile = join(folder, `${prefix.slice(0, 2)}events`);
  writeFileSync(logFile, "");
  return Array.from({ length: 16 }, (_, index) => ({
    graph: index % 4 === 3 ? "audit" : "sync",
    runId: `${prefix}job-${index}`,
    account: `account-${index % 3}`,
    pauses: index < 2 || index % 5 === 0,
    logFile,
  }));
}

function readEvents([job]: readonly LineJob[]): LineEvent[] {
  const lines = readFileSync(job!.logFile, "utf8").split("\n").slice(0, -1);
  return lines.map((line) => JSON.parse(line));
}

/** Kills the replica that has accepted the jobs, and whatever else `kill` does, while some of them wait. */
async function runWithKills(
  cluster: Cluster,
  options: ReplicaOptions,
  kill?: (pid: number) => Promise<unknown>,
): Promise<void> {
  const startReplica = (jobs: readonly LineJob[]) =>
    cluster.spawn([join(import.meta.dirname, "line-replica.ts"), JSON.stringify({ ...options, jobs })]);
  const first = await startReplica(options.jobs);
  await first.line(/^submitted$/, waiting);
  await until(() => readEvents(options.jobs).length >= 7, { ...waiting, what: "a few hand-overs" });
  await Promise.all([first.kill(), kill?.(readEvents(options.jobs).at(-1)!.pid)]);
  await startReplica([]);
}

async function expectTurnsKept(cluster: Cluster, jobs: readonly LineJob[]): Promise<void> {
  const countEnded = () => new Set(readEvents(jobs).flatMap(({ event, runId }) => (event === "end" ? runId : []))).size;
  await until(() => countEnded() === jobs.length, { ...waiting, what: "every job to end" });
  const keyOf = (runId: string) => jobs.flatMap((job) => (job.runId === runId ? `${job.graph} ${job.account}` : []))[0];
  const [active, begun] = [new Set<string>(), new Set<string>()];
  let peak = 0;
  for (const { event, runId } of readEvents(jobs)) {
    if (event === "end") active.delete(runId);
    else if (!begun.has(runId)) {
      expect([...active].map(keyOf)).not.toContain(keyOf(runId));
      begun.add(runId);
      peak = Math.max(peak, active.add(runId).size);
    }
  }
  expect(peak).toBe(vendorLimit);
  expect(Map.groupBy(begun, keyOf)).toEqual(
    Map.groupBy(
      jobs.map(({ runId }) => runId),
      keyOf,
    ),
  );
  const listLeft = (prefix: string) => cluster.saver.listDocuments({ prefix, limit: 1 });
  const isEmpty = async () => (await Promise.all(["line/", "inline/"].map(listLeft))).flat().length === 0;
  await until(isEmpty, { ...waiting, what: "every permit to be free" });
}

test.each(sampled(["sqlite", "postgres", "redis", "s3"] as const, 2))(
  "an app on %s",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    const jobs = createJobs(cluster);
    await runWithKills(cluster, { store: cluster.url, jobs });
    await expectTurnsKept(cluster, jobs);
  },
  240_000,
);

test("separate workers, of which one is killed too", async () => {
  await using cluster = await Cluster.open("postgres");
  const workers = await cluster.startWorkers(2, { graphs, leaseMs: 3_000 });
  const jobs = createJobs(cluster);
  const topology = { topology: "coordinator-worker", workers: workers.map(({ address }) => address) } as const;
  await runWithKills(cluster, { store: cluster.url, cluster: topology, jobs }, (pid) => killProcess(workers, pid));
  await expectTurnsKept(cluster, jobs);
}, 240_000);

test("Raft peers, of which one is killed too", async () => {
  await using cluster = await Cluster.open("postgres");
  const addresses = [await freePort(), await freePort(), await freePort()].map((port) => `127.0.0.1:${port}`);
  const startPeer = (listen: string, index: number) => {
    const flags = ["--peers", addresses.join(), "--id", listen, "--consensus", "raft", "--takeover-ms", "3000"];
    return cluster.startWorker({
      graphs,
      listen,
      leaseMs: 3_000,
      flags: [...flags, "--data-dir", join(cluster.folder, `peer-${index}`)],
    });
  };
  const peers = await Promise.all(addresses.map(startPeer));
  const jobs = createJobs(cluster);
  const topology = { topology: "p2p", peers: addresses, consensus: "raft" } as const;
  await runWithKills(cluster, { store: cluster.url, cluster: topology, jobs }, (pid) => killProcess(peers, pid));
  await expectTurnsKept(cluster, jobs);
}, 240_000);

test("each zone has its own lines, and its runs stay on its worker", async () => {
  const open = async (zone: string, region: string) =>
    await Cluster.open("postgres", { region, url: `${await createDatabase()}?agentmatic_zone=${zone}` });
  await using eu = await open("eu", "eu-west-1");
  await using us = await open("us", "us-east-1");
  const options = (region: string): WorkerOptions => ({ graphs, region, leaseMs: 3_000 });
  const workers = await Promise.all([eu.startWorker(options("eu-west-1")), us.startWorker(options("us-east-1"))]);
  const [euJobs, usJobs] = [createJobs(eu, "eu::"), createJobs(us, "us::")];
  await runWithKills(eu, {
    store: { eu: eu.url, us: us.url },
    cluster: { topology: "coordinator-worker", workers: workers.map(({ address }) => address) },
    region: "eu-west-1",
    jobs: euJobs.flatMap((job, index) => [job, usJobs[index]!]),
  });
  await Promise.all([expectTurnsKept(eu, euJobs), expectTurnsKept(us, usJobs)]);
  expect([euJobs, usJobs].map((jobs) => [...new Set(readEvents(jobs).map(({ pid }) => pid))])).toEqual(
    workers.map(({ pid }) => [pid]),
  );
}, 240_000);

function killProcess(workers: readonly WorkerProcess[], pid: number): Promise<unknown> {
  return workers.find((worker) => worker.pid === pid)!.child.kill();
}
