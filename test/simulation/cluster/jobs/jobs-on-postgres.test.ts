/** The job simulation with a real store. Its calls take no virtual time, and the simulated faults happen around them. */
import { expect, test } from "vitest";
import type { RunRecord } from "../../../../src/run/run-record.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { PostgresFixture } from "../../../integration/conformance/postgres/fixture.ts";
import { givenSeed, isLong } from "../../../support/seed.ts";
import type { SimCluster } from "../simulated-cluster.ts";
import { JobSimulation } from "./job-simulation.ts";

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 12 : 1 }, (_, index) => index + 1) : [replayed];

test.each(seeds)(
  "each submission is one run, within its limit and in its key's order (seed %i)",
  async (seed) => {
    await using fixture = await PostgresFixture.open();
    const saver = await fixture.saver();
    const simulation = new JobSimulation(seed, {
      replaceStore(world) {
        world.open = () => inVirtualTime(saver, world);
      },
    });
    expect(await simulation.run(36)).toEqual([]);
    const statuses = [...simulation.model.runs.values()].map(({ endStatus }) => endStatus);
    expect(statuses).toEqual(expect.arrayContaining(["succeeded", "cancelled"]));
  },
  600_000,
);

/** Stops the clock during each call, and keeps the copy of the run records current that the checker and the model read. */
function inVirtualTime(saver: Saver, { sim, store }: SimCluster): Saver {
  const copies = store.runs as unknown as Map<string, RunRecord>;
  const copyRuns = async (method: string, [first]: readonly unknown[]) => {
    const runIds = listChangedRuns(method, first, copies);
    for (const [index, run] of (await Promise.all(runIds.map((runId) => saver.getRun(runId)))).entries()) {
      if (run) copies.set(run.spec.runId, run);
      else copies.delete(runIds[index]!);
    }
  };
  const stopClock = <Target extends object>(target: Target): Target =>
    new Proxy(target, {
      get(_, method: string) {
        const value = Reflect.get(target, method, target) as unknown;
        if (typeof value !== "function") return value;
        return async (...args: unknown[]) => {
          sim.activeStoreCalls++;
          try {
            const result: unknown = await value.apply(target, args);
            await copyRuns(method, args);
            return result;
          } finally {
            sim.activeStoreCalls--;
          }
        };
      },
    });
  // The server's clock and its notifications follow real time.
  const overrides = { readClock: undefined, releases: undefined, searchIndex: stopClock(saver.searchIndex!) };
  return stopClock(overrideMethods<Saver>(saver, overrides));
}

function listChangedRuns(method: string, request: unknown, known: ReadonlyMap<string, RunRecord>): string[] {
  switch (method) {
    case "admit":
      return [(request as Parameters<Saver["admit"]>[0]).spec.runId];
    case "claim":
      return [(request as Parameters<Saver["claim"]>[0]).runId];
    case "commit":
      return (request as Parameters<Saver["commit"]>[0]).flatMap(({ finish }) => finish?.runId ?? []);
    case "updateRun":
    case "deleteRun":
      return [request as string];
    case "deleteThread":
    case "expire":
      return [...known.keys()];
    default:
      return [];
  }
}
