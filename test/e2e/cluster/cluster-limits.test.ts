/** Tests `queue.scope: "cluster"` on real stores while coordinator processes are killed (P34). */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { until } from "../../support/wait.ts";
import { Cluster } from "./support/cluster.ts";
import { cleanVerdict } from "./support/durability-checker.ts";
import type { NodeStart } from "./support/execution-log.ts";

const names = ["a", "b", "c"];
const concurrency = 2;
const queue = { scope: "cluster", perKey: { concurrency, waiting: 100 } } as const;
const waiting = { timeoutMs: 90_000, everyMs: 50 };

test.each(["postgres", "redis"] as const)("%s: a key's concurrency holds, and no permit leaks", async (kind) => {
  await using cluster = await Cluster.open(kind);
  const [worker] = await cluster.startWorkers(1, { slots: 12 });
  const workers = [worker!.address];
  const gateOf = (runId: string) => join(cluster.folder, runId);
  const startReplica = (name: string) => {
    const runIds = [0, 1, 2, 3].map((n) => `${name}${n}`);
    const runs = runIds.map((runId) => ({ runId, graph: "gated", input: { gate: gateOf(runId) } }) as const);
    return cluster.coordinatorChild({ workers, takeoverMs: 2_000, queue, key: "acme", runs });
  };
  const replicas = await Promise.all(names.map(startReplica));
  const survivor = cluster.coordinator(workers, { takeoverMs: 2_000, queue });
  await survivor.connect();

  const opened = new Set<string>();
  const atGate = () => cluster.executionLog.starts().filter(({ node, runId }) => node === "long" && !opened.has(runId));
  while (opened.size < cluster.accepted.length) {
    // After a leak, too few runs would start.
    await until(() => atGate().length >= concurrency, { ...waiting, what: "every permit to be in use" });
    const holders = atGate();
    // A run's ID starts with the name of the replica that accepted it.
    await replicas[names.indexOf(holders[0]!.runId.charAt(0))]!.kill();
    for (const { runId } of holders) {
      opened.add(runId);
      writeFileSync(gateOf(runId), "");
    }
  }

  for (const runId of cluster.accepted) await (await survivor.join(runId)).end;
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(12));
  expect(peakConcurrency(cluster.executionLog.starts())).toBe(concurrency);
});

/** A run counts from the start of its first node to the start of its last. One worker logs them all, in order. */
function peakConcurrency(starts: readonly NodeStart[]): number {
  const active = new Set<string>();
  let peak = 0;
  for (const { node, runId } of starts) {
    if (node === "after") active.delete(runId);
    else peak = Math.max(peak, active.add(runId).size);
  }
  return peak;
}
