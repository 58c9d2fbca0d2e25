/**
 * Breaks and stalls the connections between a coordinator and its workers (docs/internals/protocol.md, P3, P14, P16).
 */
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { replayable } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { Cluster, storeKinds } from "./support/cluster.ts";
import { cleanVerdict } from "./support/durability-checker.ts";
import { LoadGenerator, runsInFlight } from "./support/load-generator.ts";
import { expectEvents, type Stream, streamRelay } from "./support/stream-assertions.ts";
import { TcpProxy } from "./support/tcp-proxy.ts";

const troubles = ["cut", "reset", "stall", "refuse"] as const;
const long = process.env.AGENTMATIC_TEST_LONG === "1";
const strikes = long ? 200 : 24;
/** A fault may be shorter or longer than the heartbeat timeout. */
const troubleMsMax = 2_000;
const calmMsMax = 400;
const silentMs = 1_000;
const lanes = 8;
/** Runs outlast the heartbeat timeout, so they are still active when a stall is detected. */
const input = { rounds: 16, width: 2, ms: 40 };

describe.concurrent("network", () => {
  test.each(storeKinds)(
    "%s: loses no run and commits no step twice under random connection faults",
    (kind) =>
      replayable(async (random, seed) => {
        console.info(`${kind}: seed ${seed}`);
        await using cluster = await Cluster.open(kind);
        const workers = await cluster.startWorkers(2);
        const wires = await Promise.all(workers.map(({ address }) => TcpProxy.open(address)));
        const coordinator = cluster.coordinator(
          wires.map(({ address }) => address),
          { silentMs },
        );
        await cluster.ready(coordinator, 2);

        const streams: Stream[] = [];
        const load = new LoadGenerator(lanes, async (runId) => {
          const stream = await streamRelay(cluster, coordinator, runId, input);
          streams.push(stream);
          await stream.done;
        });
        // The first stall always exceeds the timeout, which guarantees a hand-off. The other faults are random.
        await until(() => runsInFlight(cluster, workers[0]!.pid).size > 0, { what: "the first worker to be busy" });
        wires[0]!.stall(true);
        await sleep(1.5 * silentMs);
        wires[0]!.stall(false);
        const struck: Record<string, number> = {};
        await Promise.all(
          wires.map(async (wire) => {
            for (let n = 0; n < strikes / wires.length; n++) {
              const trouble = troubles[Math.floor(random() * troubles.length)]!;
              struck[trouble] = (struck[trouble] ?? 0) + 1;
              await strike(wire, trouble, random);
              await sleep(random() * calmMsMax);
            }
          }),
        );
        await load.stop();
        await Promise.all(wires.map((wire) => wire.close()));

        const attempts = await Promise.all(cluster.accepted.map(async (id) => (await cluster.saver.getRun(id))!.state));
        const moved = attempts.filter(({ attempt }) => attempt > 1).length;
        console.info(
          `${kind}: ${JSON.stringify(struck)}; ${cluster.accepted.length} runs, ${moved} of them handed off`,
        );
        expect(moved).toBeGreaterThan(0);
        expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
        for (const stream of streams) expectEvents(stream, input);
      }),
    long ? 900_000 : 120_000,
  );
});

async function strike(wire: TcpProxy, trouble: (typeof troubles)[number], random: () => number): Promise<void> {
  const lastsMs = random() * troubleMsMax;
  if (trouble === "cut" || trouble === "reset") {
    wire[trouble]();
    return;
  }
  wire[trouble](true);
  await sleep(lastsMs);
  wire[trouble](false);
}
