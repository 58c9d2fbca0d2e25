/**
 * Breaks and stalls the connections between a coordinator and its workers (docs/internals/protocol.md, P3, P14, P16).
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { isLong, replayable, scaled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { Cluster, storeKinds } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { LoadGenerator, runsInFlight, startGated } from "../support/load-generator.ts";
import { shuffleFaults } from "../support/shuffle-faults.ts";
import { expectEvents, type Stream, streamRelay } from "../support/stream-assertions.ts";
import { TcpProxy } from "../support/tcp-proxy.ts";

const faultKinds = ["cut", "reset", "stall", "refuse"] as const;
const faultCount = scaled(12, 200);
/** A fault may be shorter or longer than the heartbeat timeout. */
const maxFaultMs = 2_000;
const maxPauseMs = 400;
const heartbeatTimeoutMs = 1_000;
const lanes = isLong ? 8 : 4;
/** Runs outlast the heartbeat timeout, so they are still active when a stall is detected. */
const input = isLong ? { rounds: 16, width: 2, ms: 40 } : { rounds: 8, width: 2, ms: 120 };

describe.concurrent("network", () => {
  test.each(storeKinds)(
    "%s: loses no run and commits no step twice under random connection faults",
    (kind) =>
      replayable(async (random, seed) => {
        console.info(`${kind}: seed ${seed}`);
        await using cluster = await Cluster.open(kind);
        const workers = await cluster.startWorkers(2);
        const proxies = await Promise.all(workers.map(({ address }) => TcpProxy.open(address)));
        const coordinator = cluster.coordinator(
          proxies.map(({ address }) => address),
          { heartbeatTimeoutMs },
        );
        await cluster.ready(coordinator, 2);

        let handoffs = 0;
        coordinator.observe(({ type }) => void (type === "handoff" && handoffs++));
        // A pause of this process restarts the heartbeat timeout, so only a gated run is sure to outlast it.
        const gate = join(cluster.folder, "gate");
        const held = await startGated(cluster, coordinator, "held", gate);
        const { pid } = await until(() => cluster.starts("held")[0], { what: "the gated run to start" });
        const firstProxy = proxies[workers.findIndex((worker) => worker.pid === pid)]!;
        const streams: Stream[] = [];
        const load = new LoadGenerator(lanes, async (runId) => {
          const stream = await streamRelay(cluster, coordinator, runId, input);
          streams.push(stream);
          await stream.done;
        });
        // The first stall lasts until it causes a hand-off. The other faults are random.
        await until(() => runsInFlight(cluster, pid).size > 1, { what: "a streamed run beside the gated one" });
        firstProxy.stall(true);
        await until(() => handoffs > 0, { what: "a hand-off from the stalled worker" });
        firstProxy.stall(false);
        writeFileSync(gate, "");
        const countsByKind: Record<string, number> = {};
        await Promise.all(
          proxies.map(async (proxy) => {
            const faults = shuffleFaults(faultKinds, random);
            for (let n = 0; n < faultCount / proxies.length; n++) {
              const fault = faults.next().value;
              countsByKind[fault] = (countsByKind[fault] ?? 0) + 1;
              await injectFault(proxy, fault, random);
              await sleep(random() * maxPauseMs);
            }
          }),
        );
        await load.stop();
        await held.end;
        await Promise.all(proxies.map((proxy) => proxy.close()));

        const attempts = await Promise.all(cluster.accepted.map(async (id) => (await cluster.saver.getRun(id))!.state));
        const moved = attempts.filter(({ attempt }) => attempt > 1).length;
        console.info(
          `${kind}: ${JSON.stringify(countsByKind)}; ${cluster.accepted.length} runs, ${moved} of them handed off`,
        );
        expect(moved).toBeGreaterThan(0);
        expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
        for (const stream of streams) expectEvents(stream, input);
      }),
    isLong ? 900_000 : 120_000,
  );
});

async function injectFault(proxy: TcpProxy, fault: (typeof faultKinds)[number], random: () => number): Promise<void> {
  const durationMs = random() * maxFaultMs;
  if (fault === "cut" || fault === "reset") {
    proxy[fault]();
    return;
  }
  proxy[fault](true);
  await sleep(durationMs);
  proxy[fault](false);
}
