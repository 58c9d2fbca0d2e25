/** A run that kills whatever process executes it (docs/internals/protocol.md, P14). */
import { join } from "node:path";
import { expect, test } from "vitest";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { hog, poison } from "../graphs.ts";
import { bindGraph } from "../support/bind-graph.ts";
import { Cluster, storeKinds } from "../support/cluster.ts";
import { cleanVerdict, readStoredRuns } from "../support/durability-checker.ts";
import { LoadGenerator, startRelay } from "../support/load-generator.ts";

const maxAttempts = 3;

test.concurrent.each(storeKinds)(
  "%s: P14: dead-letters a run that kills its workers, keeps its history and leaves other runs unharmed",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    const { workers } = cluster;
    await cluster.startWorkers(2);
    const coordinator = cluster.coordinator(workers.map(({ address }) => address));
    await cluster.ready(coordinator, 2);
    const input = isLong ? { rounds: 3, width: 2, ms: 40 } : { rounds: 2, width: 2, ms: 150 };
    const load = new LoadGenerator(6, async (runId) => (await startRelay(cluster, coordinator, runId, input)).end);

    // Acts as a supervisor that restarts each worker that exits.
    const workersById = new Map(workers.map((worker) => [worker.id, worker]));
    let finished = false;
    const supervisor = (async () => {
      for (;;) {
        const dead = await until(() => workers.find(({ child }) => child.exitStatus) ?? (finished && "over"), {
          what: "a worker to exit",
          timeoutMs: 60_000,
        });
        if (dead === "over") return;
        workers.splice(workers.indexOf(dead), 1);
        const next = await cluster.startWorker({ listen: dead.address });
        workersById.set(next.id, next);
      }
    })();
    const graph = bindGraph(poison, coordinator, cluster.saver);
    const handle = await graph.start({}, { threadId: "t-bad", runId: "bad", maxAttempts }, []);
    cluster.accepted.push("bad");
    const end = await handle.end;
    finished = true;
    await supervisor;
    await load.stop();

    expect(end).toMatchObject({ status: "dead", error: { code: "DeadLettered" } });
    expect(end.error!.message).toMatch(/bad.*\b3\b/);
    const [stored] = await readStoredRuns(cluster.saver, ["bad"]);
    const { state } = stored!.record!;
    expect(state).toMatchObject({ status: "dead", poison: maxAttempts, outcome: { error: { code: "DeadLettered" } } });
    const lost = state.history.filter(({ worker }) => worker !== "");
    expect(lost.every(({ reason }) => reason === "lost")).toBe(true);
    const starts = cluster.starts("bad").map(({ node }) => node);
    // The finished step is not repeated, and the crashing step runs once per lost worker.
    expect(starts.filter((node) => node === "good")).toHaveLength(1);
    const crashes = starts.filter((node) => node === "deadly").length;
    expect(crashes).toBe(lost.length);
    // The first loss came after a commit of the same attempt, so it does not count.
    expect(crashes).toBe(maxAttempts + 1);
    expect(lost.filter(({ worker }) => workersById.get(worker)?.child.exitStatus?.signal !== "SIGKILL")).toEqual([]);
    // The dead run's finished work remains readable.
    expect(stored!.checkpoints.at(-1)!.trail).toHaveLength(1);

    const { length } = cluster.accepted;
    expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(length), succeeded: length - 1 });
  },
);

test.concurrent.each(storeKinds)(
  "%s: P14: dead-letters a run after maxAttempts if its step makes every worker unresponsive",
  async (kind) => {
    await using cluster = await Cluster.open(kind);
    const workers = await cluster.startWorkers(2, { busyMs: 0, flags: ["--heartbeat-ms", "200"] });
    const addresses = workers.map(({ address }) => address);
    const coordinator = cluster.coordinator(addresses, { heartbeatTimeoutMs: 1_000 });
    await cluster.ready(coordinator, 2);
    const graph = bindGraph(hog, coordinator, cluster.saver);
    // With the liveness signal disabled, a blocked event loop looks like a frozen worker.
    // A block of fixed length could end first, because a pause of this process restarts the heartbeat timeout.
    const input = { ms: 0, attemptsFile: join(cluster.folder, "attempts") };
    const handle = await graph.start(input, { threadId: "t", runId: "hog", maxAttempts }, []);
    cluster.accepted.push("hog");
    expect(await handle.end).toMatchObject({ status: "dead", error: { code: "DeadLettered" } });
    const [stored] = await readStoredRuns(cluster.saver, ["hog"]);
    const { poison: count, history } = stored!.record!.state;
    expect(count).toBe(maxAttempts);
    expect(history.every(({ reason }) => reason === "silent")).toBe(true);
    expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(1), succeeded: 0 });
    expect(workers.every(({ child }) => child.exitStatus === undefined)).toBe(true);
  },
);
