/** Tests rolling restarts under load, and deploying a new graph version while runs of the old one are active. */

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { connectRuns, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { freeAddresses } from "../../../support/free-port.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import type { RelayInput } from "../graphs.ts";
import { createCli } from "../support/cli.ts";
import { Cluster, readyz, storeKinds } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import {
  computePercentiles,
  formatPercentiles,
  LoadGenerator,
  measureStepGaps,
  runsInFlight,
  startRelay,
} from "../support/load-generator.ts";
import { versionVariable } from "./version-graphs.ts";

const rounds = isLong ? 3 : 1;
const lanes = isLong ? 12 : 6;
const workerCount = 3;
const input: RelayInput = isLong ? { rounds: 8, width: 2, ms: 40 } : { rounds: 4, width: 2, ms: 100 };
const waitTimeoutMs = 60_000;

test.concurrent.each(storeKinds)(
  "%s: a rolling restart under load loses and repeats no step",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    const { workers } = cluster;
    await cluster.startWorkers(workerCount);
    const coordinator = cluster.coordinator(workers.map(({ address }) => address));
    await cluster.ready(coordinator, workerCount);
    const load = new LoadGenerator(lanes, async (runId) => (await startRelay(cluster, coordinator, runId, input)).end);
    for (let n = 0; n < rounds * workerCount; n++) {
      const old = workers[0]!;
      await until(() => runsInFlight(cluster, old.pid).size > 0, {
        what: "the next worker to be busy",
        timeoutMs: waitTimeoutMs,
      });
      old.child.signal("SIGTERM");
      // The worker may exit between two polls, so an exit also counts as not ready.
      await until(async () => old.child.exitStatus || (await readyz(old).catch(() => 503)) === 503, { what: "503" });
      expect(await old.child.exited).toEqual({ code: 0, signal: null });
      workers.shift();
      await cluster.startWorker({ listen: old.address });
      await cluster.ready(coordinator, workerCount);
    }
    await load.stop();
    const { accepted } = cluster;
    expect(await cluster.verdict()).toMatchObject({
      ...cleanVerdict(accepted.length),
      repeatedInFlight: 0,
      staleStarts: 0,
    });
    const records = await Promise.all(accepted.map((runId) => cluster.saver.getRun(runId)));
    const moved = records.filter((record) => record!.state.attempt > 1);
    expect(moved.length).toBeGreaterThan(0);
    for (const { state } of moved.map((record) => record!)) {
      expect(new Set(state.history.map(({ reason }) => reason))).toEqual(new Set(["drained"]));
    }
    const longest = measureStepGaps(cluster.executionLog.lines());
    const formatGaps = (ids: Iterable<string>) =>
      formatPercentiles(computePercentiles([...ids].map((runId) => longest.get(runId) ?? 0)));
    const ids = new Set(moved.map((record) => record!.spec.runId));
    console.info(
      `${kind}: ${rounds * workerCount} workers restarted, ${accepted.length} runs; a run's longest pause between supersteps: ` +
        `${formatGaps(ids)} for moved runs, ${formatGaps(accepted.filter((runId) => !ids.has(runId)))} for the others`,
    );
  },
  rounds * workerCount * waitTimeoutMs,
);

test(
  "a rolling upgrade of Raft peers moves an active run and a queued run to the new version",
  async () => {
    await using cluster = await Cluster.open("sqlite");
    const addresses = await freeAddresses(3);
    const startPeer = async (index: number, version: string) => {
      const peer = await cluster.startWorker({
        listen: addresses[index]!,
        graphs: join(import.meta.dirname, "version-graphs.ts"),
        env: { [versionVariable]: version },
        drainMs: 100,
        flags: ["--peers", addresses.join(), "--data-dir", join(cluster.folder, `peer-${index}`)],
      });
      await until(async () => (await readyz(peer)) === 200, {
        what: "the peer to be ready",
        everyMs: 100,
        timeoutMs: waitTimeoutMs,
      });
      return peer;
    };
    const oldPeers = await Promise.all(addresses.map((_, index) => startPeer(index, "1")));
    await using runs = connectRuns(addresses);
    const gate = join(cluster.folder, "gate");
    for (const runId of ["long", "behind"])
      await runs.submit({ runId, threadId: "t", graph: "story", input: { gate } });
    await until(() => cluster.starts("long").some(({ node }) => node === "hold"), {
      what: "the run to block",
      timeoutMs: waitTimeoutMs,
    });
    for (const [index, { child }] of oldPeers.entries()) {
      child.signal("SIGTERM");
      expect((await child.exited).code).toBe(0);
      await startPeer(index, "2");
    }
    writeFileSync(gate, "");
    expect(await runs.wait("long")).toMatchObject({
      run: { graph: { version: "2" } },
      output: { by: "version 2: 42" },
    });
    expect(await runs.wait("behind")).toMatchObject({ output: { by: "version 2: 2" } });
    expect(cluster.starts("long").filter(({ node }) => node === "count")).toHaveLength(1);
  },
  3 * waitTimeoutMs,
);

test("pinned runs stay on their version, report why they wait, and are moved or cancelled in bulk", async () => {
  await using cluster = await Cluster.open("sqlite");
  const gates = { kept: join(cluster.folder, "kept"), moved: join(cluster.folder, "moved") };
  const serve = (version: string) =>
    cluster.startWorker({
      graphs: join(import.meta.dirname, "version-graphs.ts"),
      env: { [versionVariable]: version },
      drainMs: 100,
      flags: ["--pin-versions"],
    });
  const first = await serve("1");
  const coordinator = cluster.coordinator([first.address]);
  await cluster.ready(coordinator, 1);
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
  const command = createCli(server.address);
  const { runs } = coordinator;
  const submit = async (runId: string, gate: string) => {
    await runs.submit({ runId, graph: "story", input: { gate } });
    cluster.accepted.push(runId);
  };
  const waitUntilBlocked = (runId: string, pid: number) =>
    until(() => cluster.starts(runId).some((start) => start.node === "hold" && start.pid === pid), {
      what: `${runId} to block on process ${pid}`,
      timeoutMs: waitTimeoutMs,
    });
  for (const [runId, gate] of Object.entries(gates)) await submit(runId, gate);
  for (const runId of Object.keys(gates)) await waitUntilBlocked(runId, first.pid);

  // The version 2 worker is added first, so only pinning can send the runs to the version 1 worker.
  const [newer, older] = [await serve("2"), await serve("1")];
  for (const { address } of [newer, older]) coordinator.addWorker(address);
  await cluster.ready(coordinator, 3);
  first.child.signal("SIGTERM");
  expect((await first.child.exited).code).toBe(0);
  for (const runId of Object.keys(gates)) await waitUntilBlocked(runId, older.pid);

  // Without a version 1 worker, the pinned runs wait while version 2 runs proceed.
  older.child.signal("SIGTERM");
  expect((await older.child.exited).code).toBe(0);
  writeFileSync(join(cluster.folder, "open"), "");
  await submit("fresh", join(cluster.folder, "open"));
  expect(await runs.wait("fresh")).toMatchObject({ output: { by: "version 2: 2" } });
  expect(coordinator.queueDepth).toBe(2);
  expect((await command("runs", "list", "--status", "queued")).output).toMatch(/moved[\s\S]*kept/);
  const shown = (await command("runs", "show", "moved")).output;
  expect(shown).toMatch(/ version: .*--pin-versions/);

  // Moved runs keep their IDs and their places on the thread, and repeat no finished step.
  for (const gate of Object.values(gates)) writeFileSync(gate, "");
  await runs.submit({ runId: "behind", threadId: "moved", graph: "story", version: "1" });
  const unmatched = await command("--json", "runs", "cancel", "--stranded", "--from", "7");
  expect(JSON.parse(unmatched.output)).toEqual({ results: [] });
  expect((await command("runs", "cancel", "--stranded", "--dry-run")).output).toMatch(/behind.*kept.*moved/s);
  expect((await command("runs", "move", "--stranded", "--to", "3")).code).toBe(1);
  expect((await command("runs", "move", "--stranded")).code).toBe(0);
  for (const runId of Object.keys(gates)) {
    expect(await runs.wait(runId)).toMatchObject({ output: { by: "version 2: 42" } });
    expect(cluster.starts(runId).filter(({ node }) => node === "count")).toHaveLength(1);
  }
  expect(await runs.wait("behind")).toMatchObject({ output: { by: "version 2: 2" } });

  await runs.submit({ runId: "unwanted", graph: "story", version: "1" });
  expect((await command("runs", "cancel", "--stranded", "--graph", "story")).code).toBe(0);
  expect((await runs.get("unwanted")).status).toBe("cancelled");
  await server.close();
  expect(await cluster.verdict()).toMatchObject({ lost: 0, committedTwice: 0, finishedTasksRerun: 0 });
});
