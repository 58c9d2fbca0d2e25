/**
 * On SIGTERM, a worker hands off its runs at the next checkpoint, or mid-step once the drain timeout expires
 * (docs/internals/protocol.md, P14).
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import type { RelayInput } from "../graphs.ts";
import { Cluster, mainStoreKinds, readyz } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { runsInFlight, startGated, startRelay } from "../support/load-generator.ts";

const input: RelayInput = isLong ? { rounds: 12, width: 3, ms: 50 } : { rounds: 5, width: 3, ms: 150 };

/** Returns the PID of the worker that started the gated run's blocking step. */
function gatedRunPid(cluster: Cluster): number | undefined {
  return cluster.starts("held").find(({ node }) => node === "long")?.pid;
}

describe("drain", () => {
  test("a SIGKILL after SIGTERM does not count as a crash", async () => {
    await using cluster = await Cluster.open("sqlite");
    const workers = await cluster.startWorkers(3);
    const coordinator = cluster.coordinator(workers.map(({ address }) => address));
    await cluster.ready(coordinator, workers.length);
    const gate = join(cluster.folder, "gate");
    const { end } = await startGated(cluster, coordinator, "held", gate);
    const workerOf = (nth: number) => {
      const start = () => cluster.starts("held").filter(({ node }) => node === "long")[nth];
      return until(() => workers.find(({ pid }) => pid === start()?.pid), { what: "the step" });
    };
    // The first attempt has made progress, so only the second could count.
    await (await workerOf(0)).child.kill();
    const { child } = await workerOf(1);
    const readState = async () => (await cluster.saver.getRun("held"))!.state;
    child.signal("SIGTERM");
    await until(async () => (await readState()).history.at(-1)?.isDraining, { what: "the recorded shutdown" });
    await child.kill();
    await workerOf(2);

    expect(await readState()).toMatchObject({ attempt: 3, poison: 0 });
    writeFileSync(gate, "");
    expect(await end).toMatchObject({ status: "succeeded" });
  });

  test.concurrent.each(mainStoreKinds)(
    "%s: on SIGTERM a worker fails readiness, hands off its runs at the next checkpoint and exits with 0",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const [a, b] = await cluster.startWorkers(2);
      const coordinator = cluster.coordinator([a!.address]);
      await cluster.ready(coordinator, 1);
      // The gated run keeps the worker draining while the other runs move.
      const gate = join(cluster.folder, "gate");
      const held = await startGated(cluster, coordinator, "held", gate);
      const ends = await Promise.all(
        Array.from({ length: 6 }, (_, n) => startRelay(cluster, coordinator, `r${n}`, input)),
      );
      await until(() => gatedRunPid(cluster) === a!.pid && runsInFlight(cluster, a!.pid).size === 7, {
        what: "all runs to start",
      });
      coordinator.addWorker(b!.address);
      await cluster.ready(coordinator, 2);
      expect(await readyz(a!)).toBe(200);

      a!.child.signal("SIGTERM");
      await until(async () => (await readyz(a!)) === 503, { what: "503", everyMs: 5 });
      await until(() => cluster.latest().filter(([, { pid }]) => pid === b!.pid).length === 6, {
        what: "the relay runs to move to the second worker",
      });
      expect(await readyz(a!)).toBe(503);
      expect(a!.child.exitStatus).toBeUndefined();
      writeFileSync(gate, "");
      expect(await a!.child.exited).toEqual({ code: 0, signal: null });
      await Promise.all([held, ...ends].map(({ end }) => end));

      // Runs moved only between supersteps, so no task was repeated.
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(7), repeatedInFlight: 0, staleStarts: 0 });
      for (const runId of cluster.accepted) {
        const { state } = (await cluster.saver.getRun(runId))!;
        expect(state, runId).toMatchObject({ attempt: 2, poison: 0, owner: b!.id });
        expect(state.history, runId).toMatchObject([{ attempt: 1, worker: a!.id, reason: "drained" }]);
      }
      expect(cluster.starts("held").map(({ node, pid }) => [node, pid === a!.pid ? "a" : "b"])).toEqual([
        ["before", "a"],
        ["long", "a"],
        ["after", "b"],
      ]);
    },
  );

  test.concurrent.each(mainStoreKinds)(
    "%s: hands off a step that outlasts the drain timeout without counting it as poison",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const drainMs = 600;
      const [a, b] = await cluster.startWorkers(2, { drainMs });
      const coordinator = cluster.coordinator([a!.address, b!.address]);
      await cluster.ready(coordinator, 2);
      const gate = join(cluster.folder, "gate");
      const { end, events } = await startGated(cluster, coordinator, "held", gate, ["custom"]);
      const first = await until(() => cluster.workers.find(({ pid }) => pid === gatedRunPid(cluster)), {
        what: "the step",
      });
      first.child.signal("SIGTERM");
      expect(await first.child.exited).toEqual({ code: 0, signal: null });
      const other = first === a ? b! : a!;
      await until(() => runsInFlight(cluster, other.pid).has("held"), {
        what: "the step to begin on the other worker",
      });
      writeFileSync(gate, "");
      expect(await end).toMatchObject({ status: "succeeded" });
      expect(cluster.starts("held").map(({ node, attempt }) => `${node}@${attempt}`)).toEqual([
        "before@1",
        "long@1",
        "long@2",
        "after@2",
      ]);
      const { state } = (await cluster.saver.getRun("held"))!;
      expect(state).toMatchObject({ attempt: 2, poison: 0, owner: other.id });
      expect(state.history).toMatchObject([{ attempt: 1, worker: first.id, reason: "drained" }]);
      expect(await cluster.verdict()).toMatchObject({ ...cleanVerdict(1), repeatedInFlight: 1 });
      // The aborted step's events are retracted before they are emitted again (P16).
      const received: string[] = [];
      for await (const { kind: eventKind, attempt } of events) received.push(`${eventKind} ${attempt}`);
      expect(received).toEqual(["custom 1", "retract 1", "custom 2"]);
    },
  );
});
