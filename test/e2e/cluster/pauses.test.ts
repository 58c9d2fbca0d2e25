/** Every process is killed with SIGKILL during each kind of pause, and new ones finish the runs (P36 to P39). */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { isEnding } from "../../../src/run/run-record.ts";
import { freeAddresses } from "../../support/free-port.ts";
import { sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { pauseKinds } from "./pause-graphs.ts";
import type { ReplicaOptions } from "./pause-replica.ts";
import { Cluster, type WorkerProcess } from "./support/cluster.ts";

const graphs = join(import.meta.dirname, "pause-graphs.ts");
const waiting = { timeoutMs: 90_000, everyMs: 50 };
/** Long enough for all runs to be paused at once on a slow machine. */
const pauseMs = 15_000;

const results = {
  sleep: "slept",
  signal: "signalled",
  timeout: "timed out",
  question: "answered",
  retry: "retried",
  child: "slept",
  delay: "started",
  held: "started",
};

type StartWorkers = () => Promise<{ workers: readonly WorkerProcess[]; topology?: ReplicaOptions["cluster"] }>;

async function killDuringPauses(cluster: Cluster, startWorkers: StartWorkers): Promise<void> {
  const logFile = join(cluster.folder, "events");
  writeFileSync(logFile, "");
  const startAll = async (isFirst: boolean) => {
    const { workers, topology } = await startWorkers();
    const options: ReplicaOptions = { store: cluster.url, cluster: topology, logFile, pauseMs, isFirst };
    const replica = await cluster.spawn([join(import.meta.dirname, "pause-replica.ts"), JSON.stringify(options)]);
    await replica.line(/^ready$/, waiting);
    return [replica, ...workers.map(({ child }) => child)];
  };
  const listRuns = () => cluster.saver.listRuns({ limit: 100 });

  const processes = await startAll(true);
  // The child is paused too.
  const arePaused = async () => (await listRuns()).filter(({ state }) => state.pause).length === pauseKinds.length + 1;
  await until(arePaused, { ...waiting, what: "every run to pause" });
  await Promise.all(processes.map((each) => each.kill()));
  await startAll(false);
  await until(async () => (await listRuns()).every(({ state }) => isEnding(state.status)), {
    ...waiting,
    what: "ends",
  });

  const events = readFileSync(logFile, "utf8").split("\n").slice(0, -1);
  const expected = Object.entries(results).flatMap(([kind, result]) => [`${kind} before`, `${kind} after: ${result}`]);
  expect(events.toSorted()).toEqual([...expected, "cancelled before", "cancelled cleaned"].sort());
  expect(events.indexOf("held before")).toBeGreaterThan(events.indexOf("signal after: signalled"));
  const runs = (await listRuns()).filter(({ spec }) => !spec.parent);
  expect(Object.fromEntries(runs.map(({ spec, state }) => [spec.runId, state.status]))).toEqual({
    ...Object.fromEntries(Object.keys(results).map((runId) => [runId, "succeeded"])),
    cancelled: "cancelled",
  });
}

test.each(sampled(["sqlite", "postgres", "redis", "s3"] as const, 2))(
  "an app on %s",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    await killDuringPauses(cluster, async () => ({ workers: [] }));
  },
  240_000,
);

test("separate workers", async () => {
  await using cluster = await Cluster.open("postgres");
  await killDuringPauses(cluster, async () => {
    const workers = await cluster.startWorkers(2, { graphs, leaseMs: 3_000 });
    return { workers, topology: { topology: "coordinator-worker", workers: workers.map(({ address }) => address) } };
  });
}, 240_000);

test("Raft peers", async () => {
  await using cluster = await Cluster.open("postgres");
  const peers = await freeAddresses(3);
  const startPeer = (listen: string, index: number) => {
    const flags = ["--peers", peers.join(), "--id", listen, "--consensus", "raft", "--takeover-ms", "3000"];
    const directory = ["--data-dir", join(cluster.folder, `peer-${index}`)];
    return cluster.startWorker({ graphs, listen, leaseMs: 3_000, flags: [...flags, ...directory] });
  };
  await killDuringPauses(cluster, async () => ({
    workers: await Promise.all(peers.map(startPeer)),
    topology: { topology: "p2p", peers, consensus: "raft" },
  }));
}, 240_000);
