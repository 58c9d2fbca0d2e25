/** A workflow's `concurrency` holds over two replicas and workers on Node, Deno and Bun, also when a holder's worker is killed (P35). */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { createApp } from "../../../adapters/app/mod.ts";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { Cluster } from "../../e2e/cluster/support/cluster.ts";
import { runtimes } from "../../support/runtimes.ts";
import { until } from "../../support/wait.ts";
import { type Edge, type Job, limit, sync } from "./limited-job.ts";

const graphs = join(import.meta.dirname, "limited-job.ts");
const timeoutMs = 120_000;

test.each(["postgres", "redis"] as const)(
  "a limit holds on %s",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    const { folder } = cluster;
    const workers = await Promise.all(runtimes().map((runtime) => cluster.startWorker({ runtime, graphs, slots: 4 })));
    const startReplica = async () => {
      const config = new ClusterConfig({
        topology: "coordinator-worker",
        workers: workers.map(({ address }) => address),
      });
      const options = { name: crypto.randomUUID(), store: cluster.openStore(), cluster: config, logger: { log() {} } };
      const app = createApp({ graphs: { sync }, ...options });
      onTestFinished(() => app.close({ drainMs: 0 }));
      await app.start();
      return app;
    };
    const replicas = [await startReplica(), await startReplica()];
    const submit = (index: number, job: Omit<Job, "folder">) =>
      replicas[index % 2]!.graphs.sync.submit({ ...job, folder });
    const starts = (account: string) => readEdges(folder).filter((edge) => edge.isStart && edge.account === account);

    const runs = await Promise.all([0, 1].map((n) => submit(n, { id: `holder ${n}`, account: "a", gate: "go" })));
    await until(() => starts("a").length === limit, { what: "both holders", timeoutMs });
    for (let n = 0; n < 12; n++) runs.push(await submit(n, { id: `a ${n}`, account: "a", napMs: n < 8 ? 0 : 50 }));
    for (const { runs: api } of replicas)
      await until(async () => (await api.get(runs[2]!.id)).waiting?.reason === "limit", {
        what: "the limit",
        timeoutMs,
      });
    // The runs of other keys find free slots on all three runtimes, since a waiting run holds none.
    const others = await Promise.all(
      Array.from({ length: 10 }, (_, n) => submit(n, { id: `other ${n}`, account: `key ${n}`, gate: "others" })),
    );
    await until(() => new Set(readEdges(folder).map(({ pid }) => pid)).size === 3, { what: "each runtime", timeoutMs });
    writeFileSync(join(folder, "others"), "");
    await Promise.all(others.map((run) => run.result()));

    const killed = workers.find(({ pid }) => pid === starts("a")[0]!.pid)!;
    const lost = starts("a").filter(({ pid }) => pid === killed.pid).length;
    await killed.child.kill();
    await until(() => starts("a").length >= limit + lost, { what: "the hand-off", timeoutMs });
    expect(starts("a").filter(({ id }) => !id.startsWith("holder"))).toEqual([]);
    writeFileSync(join(folder, "go"), "");
    await Promise.all(runs.map((run) => run.result()));

    const edges = readEdges(folder).filter(({ account }) => account === "a");
    expect([peakOf(edges), edges.filter(({ isStart }) => !isStart).length]).toEqual([limit, runs.length]);
    const heads = () => cluster.saver.listDocuments({ prefix: "line/", limit: 10 });
    await until(async () => (await heads()).length === 0, { what: "the lines' removal", timeoutMs });
    await Promise.all(replicas.map((app) => app.close({ drainMs: 0 })));
  },
  3 * timeoutMs,
);

function readEdges(folder: string): Edge[] {
  const lines = readFileSync(join(folder, "edges"), { encoding: "utf8", flag: "a+" }).split("\n");
  return lines.slice(0, -1).map((line) => JSON.parse(line));
}

/** A killed run counts until its next attempt has finished. */
function peakOf(edges: readonly Edge[]): number {
  const active = new Set<string>();
  const sizes = edges.map(({ id, isStart }) => {
    if (isStart) active.add(id);
    else active.delete(id);
    return active.size;
  });
  return Math.max(...sizes);
}
