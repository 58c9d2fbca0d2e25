/** A worker whose event loop is blocked by a node is busy, not dead (docs/internals/protocol.md, P5, P14). */
import { expect, test } from "vitest";
import { isLong, sampled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { hog, type RelayInput } from "../graphs.ts";
import { bindGraph } from "../support/bind-graph.ts";
import { Cluster, readMetric } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { LoadGenerator, startRelay } from "../support/load-generator.ts";

const small: RelayInput = isLong ? { rounds: 3, width: 2, ms: 20 } : { rounds: 2, width: 2, ms: 150 };

/** Blocks a worker's event loop for `ms` in one run's first attempt, under background load. */
async function runBlockingNode(
  cluster: Cluster,
  ms: number,
  { busyMs, ...limits }: { busyMs?: number; heartbeatTimeoutMs?: number },
) {
  const workers = await cluster.startWorkers(2, busyMs === undefined ? {} : { busyMs });
  const coordinator = cluster.coordinator(
    workers.map(({ address }) => address),
    limits,
  );
  const handedOff: string[] = [];
  coordinator.observe((event) => void (event.type === "handoff" && handedOff.push(event.runId)));
  await cluster.ready(coordinator, 2);
  const load = new LoadGenerator(4, async (runId) => (await startRelay(cluster, coordinator, runId, small)).end);
  await until(() => cluster.starts().length > 20, { what: "the background load to start", timeoutMs: 30_000 });
  const graph = bindGraph(hog, coordinator, cluster.saver);
  const handle = await graph.start({ ms, attempts: 1, idle: !isLong }, { threadId: "t-hog", runId: "hog" }, []);
  cluster.accepted.push("hog");
  const start = await until(() => cluster.starts("hog")[0], { what: "the blocking node to start", timeoutMs: 30_000 });
  const worker = workers.find(({ pid }) => pid === start.pid)!;
  const blockedWorker = await until(
    () => coordinator.workers().find(({ info, loopDelayMs }) => info.workerId === worker.id && loopDelayMs > ms / 10),
    { what: "the coordinator to detect the blocked event loop", timeoutMs: ms },
  );
  expect(blockedWorker.permits, "permits of the blocked worker").toBe(0);
  expect(await handle.end).toMatchObject({ status: "succeeded" });
  await load.stop();
  return { worker, handedOff };
}

// The first timeout is the default. The second outlasts the ping timeouts of two successive connections.
test.concurrent.each(sampled([3_000, 30_000]))(
  "does not hand off or repeat tasks when a node blocks for ten seconds (heartbeatTimeoutMs %i)",
  async (heartbeatTimeoutMs) => {
    await using cluster = await Cluster.open("sqlite");
    const { worker, handedOff } = await runBlockingNode(cluster, 10_000, { heartbeatTimeoutMs });
    const verdict = await cluster.verdict();
    const delay = await readMetric(worker, "agentmatic_event_loop_delay_seconds");
    console.info(`${verdict.accepted} runs, ${handedOff.length} hand-offs, ${verdict.repeatedInFlight} repeated tasks`);
    expect(handedOff).toEqual([]);
    expect(verdict).toMatchObject({ ...cleanVerdict(cluster.accepted.length), repeatedInFlight: 0, staleStarts: 0 });
    expect(delay).toBeGreaterThan(8);
  },
);

test.concurrent("hands off the run when a node blocks for longer than --busy-ms", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { handedOff } = await runBlockingNode(cluster, 10_000, { busyMs: 2_000 });
  expect(handedOff).toContain("hog");
  expect(cluster.starts("hog")).toHaveLength(2);
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
});
