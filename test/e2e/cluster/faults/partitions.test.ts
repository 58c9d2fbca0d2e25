/** Cuts a worker from a real store, and skews the clocks of real processes (docs/internals/protocol.md, P30 and P31). */

import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { inspectSetup } from "../../../../bin/commands/doctor/inspect-setup.ts";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../../src/ports.ts";
import { encrypted, KeyRing } from "../../../../src/storage/savers.ts";
import { createReplica } from "../../../support/replica.ts";
import { sampled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { Cluster, readMetric, type StoreKind } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { startRelay } from "../support/load-generator.ts";
import { TcpProxy } from "../support/tcp-proxy.ts";

const servers: readonly StoreKind[] = ["postgres", "redis"];
const hourMs = 3_600_000;

const skewed = (skewMs: number): Ports => ({
  ...systemPorts,
  clock: { ...systemPorts.clock, wallMs: () => Date.now() + skewMs },
});

describe.concurrent("partitions and clocks", () => {
  test.each(sampled(servers))(
    "%s: a worker that is cut from the store loses its runs before its calls fail",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const url = new URL(cluster.url);
      const proxy = await TcpProxy.open(url.host);
      url.host = proxy.address;
      const [cutOff, healthy] = await Promise.all([cluster.startWorker({ store: url.href }), cluster.startWorker()]);
      const coordinator = cluster.coordinator([cutOff.address]);
      await cluster.ready(coordinator, 1);
      const { end } = await startRelay(cluster, coordinator, "r", { rounds: 20, width: 1, ms: 150 });
      await until(() => cluster.latest().length === 1, { what: "the run to start" });
      proxy.stall(true);
      const stalledMs = Date.now();
      coordinator.addWorker(healthy.address);

      await end;

      const [handOff] = (await cluster.saver.getRun("r"))!.state.history;
      console.info(`${kind}: handed off after ${handOff!.atMs - stalledMs} ms`);
      expect(handOff).toMatchObject({ worker: cutOff.id, reason: "refused" });
      // The worker itself gives up only after it has retried for 30 s.
      expect(handOff!.atMs - stalledMs).toBeLessThan(30_000);
      expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
      await proxy.close();
    },
    120_000,
  );

  test.each<StoreKind>([...servers, "s3"])(
    "%s: a process sets and judges due times by the store's clock",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const checkpointer = encrypted(cluster.saver, { keys: KeyRing.parse(`k:${"A".repeat(43)}=`) });
      const builder = new StateGraph({ ms: Annotation<number>(), answer: Annotation<string>() })
        .addNode("ask", ({ ms }, ctx) => ({ answer: ctx.interrupt("ok?", { timeoutMs: ms, onTimeout: "expired" }) }))
        .addEdge(START, "ask");
      const graph = builder.compile({ name: "g" });
      const createSkewedApp = (ms: number) =>
        createReplica({ graphs: { graph }, store: checkpointer, ports: skewed(ms) });
      await using behind = createSkewedApp(-hourMs);
      await behind.start();
      await behind.graphs.graph.invoke({ ms: hourMs / 12 }, { threadId: "long" });
      await behind.graphs.graph.invoke({ ms: 2_000 }, { threadId: "short" });
      await behind.close({ drainMs: 0 });

      await using ahead = createSkewedApp(hourMs);
      await ahead.start();
      const answerOf = async (threadId: string) => (await ahead.graphs.graph.getState({ threadId }))?.values.answer;
      await until(async () => (await answerOf("short")) === "expired", { what: "the short question to expire" });

      expect(await answerOf("long")).toBeUndefined();
    },
  );

  test("a worker reports its skew in a metric and to doctor", async () => {
    await using cluster = await Cluster.open("postgres");
    const preload = `--import=${join(import.meta.dirname, "../support/clock-skew.ts")}`;
    const worker = await cluster.startWorker({ env: { NODE_OPTIONS: preload, AGENTMATIC_CLUSTER_SKEW_HOURS: "-1" } });

    expect(await readMetric(worker, "agentmatic_clock_skew_seconds")).toBeCloseTo(-3_600, -2);
    const checks = await inspectSetup({ store: cluster.url, workers: worker.address });
    expect(checks.filter(({ area }) => area === "clock")).toMatchObject([
      { status: "warning", message: expect.stringContaining(worker.address) },
    ]);
  }, 120_000);
});
