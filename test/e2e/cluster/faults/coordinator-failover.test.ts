/** Tests killed, frozen and concurrent coordinators (docs/internals/protocol.md, P3, P4, P11, P12). */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import type { RunState } from "../../../../src/run/run-record.ts";
import { decodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { gated, relay } from "../graphs.ts";
import { bindGraph } from "../support/bind-graph.ts";
import { Cluster, freezeBetweenWrites, readMetric, storeKinds } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { expectResult, runsInFlight, startRelay } from "../support/load-generator.ts";

const takeoverMs = 2_000;

describe.concurrent("coordinators", () => {
  test.each(storeKinds)(
    "%s: P4: a new coordinator reattaches to surviving workers and takes over the queue",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const [a, b] = await cluster.startWorkers(2, { slots: 2, leaseMs: 1_500 });
      const gate = join(cluster.folder, "gate");
      const runs = Array.from({ length: 6 }, (_, n) => ({ runId: `g${n}`, graph: "gated", input: { gate } }) as const);
      const child = await cluster.coordinatorChild({ workers: [a!.address, b!.address], takeoverMs, runs });
      await until(() => [a!, b!].every(({ pid }) => runsInFlight(cluster, pid).size === 2), {
        what: "two runs on each worker",
      });
      await child.kill();

      // The workers keep renewing their leases without a coordinator.
      const leases = async () => (await readRunStates(cluster)).filter(({ owner }) => owner).map(({ lease }) => lease);
      const before = await leases();
      await until(async () => (await leases()).every((lease, n) => lease >= before[n]! + 2), {
        what: "two renewals",
        everyMs: 100,
      });

      const coordinator = cluster.coordinator([a!.address, b!.address], { takeoverMs });
      await coordinator.connect();
      await until(async () => (await readRunStates(cluster)).every((state) => state.coordinator === coordinator.id), {
        what: "the new coordinator to own every run",
        everyMs: 100,
      });
      // Running runs are reattached without restarting. Queued runs get a new attempt, which invalidates any dispatch
      // that the dead coordinator sent.
      const found = (await readRunStates(cluster)).map(({ status, attempt, history }) => [
        status,
        attempt,
        history.length,
      ]);
      expect(found.sort()).toEqual([
        ...Array.from({ length: 2 }, () => ["queued", 2, 1]),
        ...Array.from({ length: 4 }, () => ["running", 1, 0]),
      ]);
      writeFileSync(gate, "");
      const ends = runs.map(async ({ runId }) => (await coordinator.join(runId)).end);
      for (const end of await Promise.all(ends)) expect(end).toMatchObject({ status: "succeeded" });
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(6), repeatedInFlight: 0, staleStarts: 0 });
    },
  );

  test.each(storeKinds)(
    "%s: P4, P11: two new coordinators hand off only the runs with expired leases, once each",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const leaseMs = 1_500;
      const [a, b, c, d] = await cluster.startWorkers(4, { slots: 2, leaseMs });
      const gate = join(cluster.folder, "gate");
      const runs = Array.from({ length: 4 }, (_, n) => ({ runId: `g${n}`, graph: "gated", input: { gate } }) as const);
      const child = await cluster.coordinatorChild({ workers: [a!.address, b!.address], takeoverMs, runs });
      await until(() => [a!, b!].every(({ pid }) => runsInFlight(cluster, pid).size === 2), {
        what: "two runs on each worker",
      });
      const onA = [...runsInFlight(cluster, a!.pid)];
      await child.kill();
      await a!.child.kill();

      // Both start together. Neither is connected to b, so only its lease renewals show that it is alive.
      const replicas = [c!, d!].map(({ address }) => cluster.coordinator([a!.address, address], { takeoverMs }));
      await Promise.all(replicas.map((replica) => replica.connect()));
      await until(() => onA.every((runId) => cluster.starts(runId).some(({ attempt }) => attempt === 2)), {
        what: "the dead worker's runs to resume elsewhere",
      });
      // The live worker must keep its runs through several takeover timeouts. It renews three times per lease.
      const onB = runs.find(({ runId }) => !onA.includes(runId))!;
      const renewals = async () => (await cluster.saver.getRun(onB.runId))!.state.lease;
      const enough = (await renewals()) + (2 * takeoverMs) / (leaseMs / 3);
      await until(async () => (await renewals()) >= enough, { what: "the live worker's lease renewals", everyMs: 100 });
      writeFileSync(gate, "");
      const ends = runs.map(async ({ runId }, n) => (await replicas[n % 2]!.join(runId)).end);
      for (const end of await Promise.all(ends)) expect(end).toMatchObject({ status: "succeeded" });
      for (const { runId } of runs) {
        const { state } = (await cluster.saver.getRun(runId))!;
        const lost = [{ attempt: 1, worker: a!.id, reason: "recovered" }];
        if (onA.includes(runId)) expect(state, runId).toMatchObject({ attempt: 2, history: lost });
        else expect(state, runId).toMatchObject({ attempt: 1, history: [], owner: b!.id });
      }
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(4), repeatedInFlight: 2, staleStarts: 0 });
    },
  );

  test.each(storeKinds)(
    "%s: P11: executes each run once when one of two coordinators is frozen and resumed",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const workers = await cluster.startWorkers(2, { slots: 4 });
      const addresses = workers.map(({ address }) => address);
      const coordinator = cluster.coordinator(addresses, { takeoverMs });
      await cluster.ready(coordinator, 2);
      // There are more runs than slots, so some are still queued when their coordinator is frozen.
      const input = isLong ? { rounds: 8, width: 2, ms: 40 } : { rounds: 3, width: 2, ms: 120 };
      const runs = Array.from({ length: 12 }, (_, n) => ({ runId: `c${n}`, graph: "relay", input }) as const);
      const [child, ...localRuns] = await Promise.all([
        cluster.coordinatorChild({ workers: addresses, takeoverMs, runs }),
        ...Array.from({ length: 12 }, (_, n) => startRelay(cluster, coordinator, `m${n}`, input)),
      ]);
      const startedPrefixes = () => new Set(cluster.starts().map(({ runId }) => runId[0]));
      await until(() => startedPrefixes().size === 2, { what: "runs of both coordinators to start" });
      await freezeBetweenWrites(cluster, child);
      const victim = await until(
        () => workers.find(({ pid }) => [...runsInFlight(cluster, pid)].some((id) => id[0] === "c")),
        {
          what: "a worker with runs of the frozen coordinator",
        },
      );
      await victim.child.kill();
      await Promise.all(localRuns.map(({ end }) => end));
      const taken = await Promise.all(runs.map(async ({ runId }) => (await coordinator.join(runId)).end));
      runs.forEach(({ runId }, n) => {
        expectResult(taken[n]!, runId, input);
      });
      child.signal("SIGCONT");
      // The resumed coordinator must still report each outcome to its callers.
      for (const { runId } of runs) await child.line(new RegExp(`^ended ${runId} succeeded$`));
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(24), staleStarts: 0 });
      const records = await Promise.all(cluster.accepted.map((runId) => cluster.saver.getRun(runId)));
      for (const record of records) {
        const { spec, state } = record!;
        expect(state.history, spec.runId).toHaveLength(state.attempt - 1);
        // An empty worker ID marks a dispatch that had not been claimed yet.
        const others = state.history.filter(({ worker }) => worker !== "" && worker !== victim.id);
        expect(others, `${spec.runId}: hand-offs from live workers`).toEqual([]);
      }
      const childRecords = records.filter((record) => record!.spec.runId.startsWith("c"));
      expect(childRecords.filter((record) => record!.state.coordinator === coordinator.id).length).toBeGreaterThan(0);
    },
  );

  test.each(storeKinds)(
    "%s: P12: executes stored runs once after a coordinator is killed during admission, even if they are resubmitted",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const workers = await cluster.startWorkers(2);
      const addresses = workers.map(({ address }) => address);
      const input = { rounds: 1, width: 1, ms: 5 };
      const runs = Array.from(
        { length: isLong ? 150 : 50 },
        (_, n) => ({ runId: `a${n}`, graph: "relay", input }) as const,
      );
      const child = await cluster.spawnCoordinator({ workers: addresses, takeoverMs, runs });
      await child.line(/^accepted /, { timeoutMs: 30_000 });
      await child.kill();
      const acknowledged = [...child.output.matchAll(/^accepted (\S+)$/gm)].map(([, runId]) => runId!);
      const stored = (await Promise.all(runs.map(({ runId }) => cluster.saver.getRun(runId)))).filter((run) => run);
      expect(stored.map((record) => record!.spec.runId)).toEqual(expect.arrayContaining(acknowledged));
      console.info(
        `${kind}: killed with ${acknowledged.length} of ${runs.length} runs acknowledged, ${stored.length} stored`,
      );

      const coordinator = cluster.coordinator(addresses, { takeoverMs });
      await coordinator.connect();
      const countUnfinished = async () =>
        (await cluster.saver.listRuns({ statuses: ["queued", "running"], limit: 1000 })).length;
      await until(async () => (await countUnfinished()) === 0, {
        what: "every stored run to end",
        everyMs: 100,
      });
      await Promise.all(runs.map(async ({ runId }) => (await startRelay(cluster, coordinator, runId, input)).end));
      expect(await cluster.verdict()).toMatchObject({
        ...cleanVerdict(runs.length),
        repeatedInFlight: 0,
        staleStarts: 0,
      });
    },
  );

  test.each(storeKinds)(
    "%s: P12: deduplicates a runId across two coordinators and rejects it with a different input",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const workers = await cluster.startWorkers(2, { slots: 4 });
      const addresses = workers.map(({ address }) => address);
      const both = [cluster.coordinator(addresses, { takeoverMs }), cluster.coordinator(addresses, { takeoverMs })];
      await Promise.all(both.map((coordinator) => cluster.ready(coordinator, 2)));
      const input = { rounds: 2, width: 2, ms: 20 };
      const ids = Array.from({ length: 10 }, (_, n) => `same${n}`);
      const ends = ids.flatMap((runId) =>
        both.map(async (coordinator) => (await startRelay(cluster, coordinator, runId, input)).end),
      );
      const results = await Promise.all(ends);
      const states = results.map(({ values }) => decodeValue(values!));
      for (let n = 0; n < ids.length; n++) expect(states[2 * n]).toEqual(states[2 * n + 1]);
      for (const coordinator of both) {
        const graph = bindGraph(relay, coordinator, cluster.saver);
        const other = graph.start({ ...input, rounds: 3 }, { threadId: "t-same0", runId: "same0" }, []);
        await expect(other).rejects.toMatchObject({ code: "AlreadyExists" });
      }
      cluster.accepted.splice(0, cluster.accepted.length, ...ids);
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(10), repeatedInFlight: 0, staleStarts: 0 });
      for (const runId of ids) {
        expect((await cluster.saver.getRun(runId))!.state, runId).toMatchObject({ attempt: 1, history: [] });
      }
    },
  );

  test("every worker reports the cluster-wide queue depth, even after one of two coordinators dies", async () => {
    await using cluster = await Cluster.open("sqlite");
    const workers = await cluster.startWorkers(2, { slots: 1 });
    const addresses = workers.map(({ address }) => address);
    const gate = join(cluster.folder, "gate");
    const runs = Array.from({ length: 6 }, (_, n) => ({ runId: `d${n}`, graph: "gated", input: { gate } }) as const);
    const child = await cluster.coordinatorChild({ workers: addresses, takeoverMs, runs });
    await until(() => workers.every(({ pid }) => runsInFlight(cluster, pid).size === 1), {
      what: "a run on each worker",
    });
    const coordinator = cluster.coordinator(addresses, { takeoverMs });
    const localRuns = ["m0", "m1", "m2"].map((runId) =>
      bindGraph(gated, coordinator, cluster.saver).start({ gate }, { threadId: `t-${runId}`, runId }, []),
    );
    const handles = await Promise.all(localRuns);
    const reportedDepths = () => Promise.all(workers.map((worker) => readMetric(worker, "agentmatic_queue_depth")));
    const allReportSeven = async () => (await reportedDepths()).every((depth) => depth === 7);
    await until(allReportSeven, { what: "both workers to report seven runs", timeoutMs: 30_000, everyMs: 100 });
    await child.kill();
    const depths: number[] = [];
    await until(
      async () => {
        depths.push(...(await reportedDepths()));
        return (
          coordinator.queueDepth === 7 &&
          (await cluster.saver.listDocuments({ prefix: "queue/", limit: 9 })).length === 1
        );
      },
      { what: "the dead coordinator's runs to be taken over", timeoutMs: 30_000, everyMs: 100 },
    );
    expect(Math.min(...depths)).toBe(7);
    await until(allReportSeven, { what: "both workers to report seven runs again", timeoutMs: 30_000, everyMs: 100 });
    writeFileSync(gate, "");
    for (const { end } of handles) expect((await end).status).toBe("succeeded");
    const allReportZero = async () => (await reportedDepths()).every((depth) => depth === 0);
    await until(allReportZero, { what: "an empty queue", timeoutMs: 30_000, everyMs: 100 });
  });
});

async function readRunStates(cluster: Cluster): Promise<RunState[]> {
  return await Promise.all(cluster.accepted.map(async (runId) => (await cluster.saver.getRun(runId))!.state));
}
