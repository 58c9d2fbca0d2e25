/** Fills the disk that holds the store or a worker's log. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/mod.ts";
import { hasSmallDisks, SmallDisk } from "../../../support/faults/small-disk.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { Cluster } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { startRelay } from "../support/load-generator.ts";

const input = isLong ? { rounds: 40, width: 2, ms: 40 } : { rounds: 10, width: 2, ms: 160 };
const small = { rounds: 1, width: 1, ms: 5 };
const runs = 8;

describe.runIf(hasSmallDisks).concurrent("full disks", () => {
  test("rejects new runs while the store's disk is full and finishes accepted runs once space is freed", async () => {
    using disk = new SmallDisk(64 << 20);
    await using cluster = await Cluster.open("sqlite", { url: `sqlite://${disk.path}/store.db` });
    const workers = await cluster.startWorkers(2);
    const coordinator = cluster.coordinator(workers.map(({ address }) => address));
    await cluster.ready(coordinator, 2);
    const ends = await Promise.all(
      Array.from({ length: runs }, (_, n) => startRelay(cluster, coordinator, `r${n}`, input)),
    );
    await until(() => cluster.latest().length === runs, { what: "all runs to start", timeoutMs: 60_000 });

    disk.fill();
    let extraRuns = 0;
    const error = await until(
      () =>
        startRelay(cluster, coordinator, `more${extraRuns++}`, small).then(
          ({ end }) => {
            ends.push({ runId: "", end });
            return undefined;
          },
          (thrown: unknown) => AgentmaticError.from(thrown),
        ),
      { what: "a run to be rejected", timeoutMs: 60_000 },
    );
    expect(error).toMatchObject({ code: "Unavailable", message: expect.stringMatching(/disk is full/) });
    const unfinished = await cluster.saver.listRuns({ statuses: ["queued", "running"], limit: 100 });
    expect(unfinished.length, "runs waiting for disk space").toBeGreaterThan(0);

    disk.free();
    await Promise.all(ends.map(({ end }) => end));
    const laterRun = await startRelay(cluster, coordinator, "after", small);
    await laterRun.end;
    expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
    for (const { child } of workers) expect(child.exitStatus).toBeUndefined();
  });

  test("keeps working while the log's disk is full and later reports the number of lost lines", async () => {
    using disk = new SmallDisk(1 << 20);
    disk.fill();
    await using cluster = await Cluster.open("sqlite");
    const log = join(disk.path, "worker.log");
    const { child, address } = await cluster.startWorker({
      wrapper: ["sh", "-c", 'exec "$@" 2>>"$0"', log],
      env: { AGENTMATIC_LOG: "debug" },
    });
    const coordinator = cluster.coordinator([address]);
    await cluster.ready(coordinator, 1);
    await (await startRelay(cluster, coordinator, "r", small)).end;
    expect(readFileSync(log, "utf8")).toBe("");
    disk.free();
    child.signal("SIGTERM");
    expect(await child.exited).toEqual({ code: 0, signal: null });
    expect(readFileSync(log, "utf8")).toMatch(/^\{"time":"[^"]+","level":"info","msg":.*"lostLines":[1-9]/);
  });
});
