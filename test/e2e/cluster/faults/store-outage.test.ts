/** Takes the store down for all processes for several seconds (docs/internals/protocol.md, P5, P7, P14). */
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { writeRetryMs } from "../../../../src/engine/journal/store-retry.ts";
import { isLong, sampled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { everyStore, readyz } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { startRelay } from "../support/load-generator.ts";
import { openStoreOutage } from "../support/store-outage.ts";

/** Exceeds the 4,500 ms lease. In a long run it also exhausts the write retries, so workers release their runs. */
const outageMs = isLong ? writeRetryMs : 5_000;
const allowedReason = isLong ? "refused" : "";
const input = isLong ? { rounds: 20, width: 3, ms: 40 } : { rounds: 7, width: 3, ms: 120 };
const runs = isLong ? 12 : 6;

describe.concurrent("outages", () => {
  test.each(sampled(everyStore, 2, 1))(
    "%s: every run succeeds when a worker dies during a store outage",
    async (kind) => {
      await using store = await openStoreOutage(kind);
      const { cluster } = store;
      const workers = await cluster.startWorkers(2);
      const coordinator = cluster.coordinator(workers.map(({ address }) => address));
      await cluster.ready(coordinator, 2);
      const ends = await Promise.all(
        Array.from({ length: runs }, (_, n) => startRelay(cluster, coordinator, `r${n}`, input)),
      );
      await until(() => cluster.latest().length === runs, { what: "all runs to start", timeoutMs: 60_000 });
      const [victim] = workers.splice(0, 1);
      await store.takeDown();
      await victim!.child.kill();
      // This sleep is the duration of the outage.
      await sleep(outageMs);
      // SQLite can still be read.
      const status = kind === "sqlite" ? 200 : 503;
      await until(async () => (await readyz(workers[0]!)) === status, {
        what: `the other worker to answer ${status}`,
        everyMs: 100,
      });
      await store.restore();

      const laterRun = startRelay(cluster, coordinator, "after", { rounds: 1, width: 1, ms: 10 });
      await Promise.all([...ends, await laterRun].map(({ end }) => end));
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(runs + 1), staleStarts: 0 });
      for (const runId of cluster.accepted) {
        const { state } = (await cluster.saver.getRun(runId))!;
        // The outage alone must not cause a hand-off.
        const others = state.history.filter(({ worker }) => worker !== "" && worker !== victim!.id);
        expect(
          others.filter(({ reason }) => reason !== allowedReason),
          `${runId}: hand-offs from live workers`,
        ).toEqual([]);
      }
      await until(async () => (await readyz(workers[0]!)) === 200, {
        what: "the other worker to be ready again",
        everyMs: 100,
      });
    },
  );
});
