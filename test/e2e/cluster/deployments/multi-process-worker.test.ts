/** Tests worker processes that share a port. Coordinators see each process, and other clients see one worker. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createDialer } from "../../../../adapters/cluster/transport/worker-dialer.ts";
import { collectFrames, newRun } from "../../../integration/rpc/worker-protocol-cases.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { hog, leak, type RelayInput } from "../graphs.ts";
import { bindGraph } from "../support/bind-graph.ts";
import { Cluster, readMetric, readyz, type WorkerOptions } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { LoadGenerator, startGated, startRelay } from "../support/load-generator.ts";

const processCount = 2;
const input: RelayInput = isLong ? { rounds: 6, width: 2, ms: 40 } : { rounds: 3, width: 2, ms: 120 };

const executingPids = (cluster: Cluster): Set<number> => new Set(cluster.starts().map(({ pid }) => pid));

async function startPool(cluster: Cluster, options: WorkerOptions = {}) {
  const worker = await cluster.startWorker({ processes: processCount, slots: 4, ...options });
  const coordinator = cluster.coordinator([worker.address]);
  await cluster.ready(coordinator, processCount);
  return { worker, coordinator };
}

test("the coordinator discovers every process, and runs continue while a killed process is replaced", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { worker, coordinator } = await startPool(cluster);
  expect(new Set(coordinator.workers().map(({ info }) => info.workerId))).toEqual(new Set(worker.id.split(",")));
  const load = new LoadGenerator(6, async (runId) => (await startRelay(cluster, coordinator, runId, input)).end);
  const pids = await until(() => executingPids(cluster).size === processCount && [...executingPids(cluster)], {
    what: "every process to be busy",
    timeoutMs: 30_000,
  });
  expect(await readMetric(worker, "agentmatic_slots")).toBe(4 * processCount);
  await until(async () => (await readMetric(worker, "agentmatic_active_runs")) === 6, {
    what: "six active runs in all",
    everyMs: 100,
  });
  expect(pids).not.toContain(worker.pid);
  const before = await readMetric(worker, "agentmatic_runs_total");

  process.kill(pids[0]!, "SIGKILL");
  await until(() => executingPids(cluster).size > processCount, { what: "a replacement process", timeoutMs: 30_000 });
  expect(await readyz(worker)).toBe(200);
  await load.stop();
  await cluster.ready(coordinator, processCount);
  expect(await readMetric(worker, "agentmatic_runs_total")).toBeGreaterThanOrEqual(before);
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
});

test("SIGTERM drains every process and the parent exits with 0", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { worker, coordinator } = await startPool(cluster);
  const other = await cluster.startWorker();
  // The gated run keeps the worker draining until the probe has been answered.
  const gate = join(cluster.folder, "gate");
  const held = await startGated(cluster, coordinator, "held", gate);
  await until(() => cluster.starts("held").some(({ node }) => node === "long"), { what: "the blocking step" });
  const load = new LoadGenerator(6, async (runId) => (await startRelay(cluster, coordinator, runId, input)).end);
  await until(() => executingPids(cluster).size === processCount, {
    what: "every process to be busy",
    timeoutMs: 30_000,
  });
  coordinator.addWorker(other.address);
  await cluster.ready(coordinator, processCount + 1);
  worker.child.signal("SIGTERM");
  await until(async () => (await readyz(worker)) === 503, { what: "the readiness probe to fail", everyMs: 1 });
  writeFileSync(gate, "");
  expect(await worker.child.exited).toEqual({ code: 0, signal: null });
  await held.end;
  await load.stop();
  expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(cluster.accepted.length), repeatedInFlight: 0 });
});

test("balances direct clients across the processes, which exit with their parent", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { worker } = await startPool(cluster);
  const never = new AbortController().signal;
  await Promise.all(
    Array.from({ length: processCount }, async (_, n) => {
      const url = `http://${worker.address}/agentmatic.v1.WorkerService/Execute`;
      const body = { newRun: { graph: "relay", threadId: `t${n}`, input: { ...input, round: 0 } } };
      const headers = { "content-type": "application/json", connection: "close" };
      const response = await fetch(url, { method: "POST", headers, body: JSON.stringify(body) });
      expect(await response.json()).toMatchObject({ end: { status: "RUN_STATUS_SUCCEEDED" } });
    }),
  );
  const pids = executingPids(cluster);
  expect(pids.size).toBe(processCount);
  const client = createDialer({ transport: "grpc" }).dial(`${worker.address}#1`);
  const run = newRun({}, { runId: "", threadId: "last", graph: "relay", events: [] });
  await collectFrames(client.execute({ ...run, input: { ...input, round: 0 } }, never));
  await client.close();
  await worker.child.kill();
  for (const pid of pids) await until(() => !isAlive(pid), { what: `process ${pid} to end` });
});

// The remaining tests mostly wait for timeouts, so they run together.
test.concurrent("a blocked process keeps its run by signalling liveness through the shared port", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { worker, coordinator } = await startPool(cluster);
  const handedOff: string[] = [];
  coordinator.observe((event) => void (event.type === "handoff" && handedOff.push(event.runId)));
  expect(await readMetric(worker, "agentmatic_slots")).toBe(4 * processCount);
  const graph = bindGraph(hog, coordinator, cluster.saver);
  const handle = await graph.start({ ms: 7_000, attempts: 1, idle: !isLong }, { threadId: "t", runId: "hog" }, []);
  cluster.accepted.push("hog");
  await until(() => coordinator.workers().some(({ loopDelayMs }) => loopDelayMs > 3_500), {
    what: "the liveness signal",
  });
  expect(await readyz(worker)).toBe(200);
  expect(await readMetric(worker, "agentmatic_slots"), "slots, including the blocked process's last report").toBe(
    4 * processCount,
  );
  expect(await handle.end).toMatchObject({ status: "succeeded" });
  expect(handedOff).toEqual([]);
  expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(1), repeatedInFlight: 0 });
});

test.concurrent("kills and replaces a process that blocks for longer than --busy-ms", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { worker, coordinator } = await startPool(cluster, { busyMs: 2_000 });
  const graph = bindGraph(hog, coordinator, cluster.saver);
  const handle = await graph.start({ ms: 600_000, attempts: 1, idle: !isLong }, { threadId: "t", runId: "hog" }, []);
  cluster.accepted.push("hog");
  expect(await handle.end).toMatchObject({ status: "succeeded" });
  const [first] = cluster.starts("hog");
  await until(() => !isAlive(first!.pid), { what: "the blocked process to be killed", timeoutMs: 60_000 });
  await cluster.ready(coordinator, processCount);
  expect(worker.child.output).toContain('"busyMs":2000');
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
});

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

test.concurrent("drains and replaces a process that exceeds --max-memory", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { worker, coordinator } = await startPool(cluster, { maxMemory: "500M", env: { AGENTMATIC_LOG: "info" } });
  const handedOff: string[] = [];
  coordinator.observe((event) => void (event.type === "handoff" && handedOff.push(event.runId)));
  // Memory is first reported half a second after startup.
  const includesAllProcesses = async () =>
    (await readMetric(worker, "agentmatic_memory_bytes")) > processCount * 50 * 2 ** 20;
  await until(includesAllProcesses, { what: "the memory of all processes", everyMs: 100 });
  const load = new LoadGenerator(3, async (runId) => (await startRelay(cluster, coordinator, runId, input)).end);
  const graph = bindGraph(leak, coordinator, cluster.saver);
  await graph.invoke({ megabytes: 500 }, { threadId: "leak", runId: "leak" });
  cluster.accepted.push("leak");
  await until(() => executingPids(cluster).size > processCount, { what: "a replacement process", timeoutMs: 60_000 });
  await load.stop();
  expect(worker.child.output).toMatch(/"why":"[^"]*\d+ MiB/);
  expect(handedOff).toEqual([]);
  expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(cluster.accepted.length), repeatedInFlight: 0 });
});

test.concurrent("a single-process worker exits with 0 when it exceeds --max-memory", async () => {
  await using cluster = await Cluster.open("sqlite");
  const worker = await cluster.startWorker({ maxMemory: "1M" });
  expect(await worker.child.exited).toEqual({ code: 0, signal: null });
});
