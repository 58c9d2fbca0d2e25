// A run that crashes at any point and resumes must produce the same result as an undisturbed run.
import fc from "fast-check";
import { expect, test } from "vitest";
import type { Durability, Saver } from "../../../src/mod.ts";
import { checkCrashes, type Question, virtualPorts } from "../../../src/testing/mod.ts";
import { generator, isLong, replayable, scaled } from "../../support/seed.ts";
import { checkUnchangedCode } from "../../support/simulation/check-unchanged-code.ts";
import { EffectTracker } from "./effect-tracker.ts";
import { build, type GraphDescription, graphArb, type NodeDescription } from "./random-graphs.ts";

/** Derives each resume value from its interrupt's value. Multiple interrupts are resumed by ID. */
function resumeValueFor(interrupts: readonly Question[]): unknown {
  const all = interrupts.map(({ id, value }) => [id, `<${String(value)}>`] as const);
  return all.length === 1 ? all[0]![1] : Object.fromEntries(all);
}

/** Starts the deploy check at some of the commits. It has its own copy of the graph, whose effects do not count. */
function withDeployChecks(
  open: () => Saver,
  description: GraphDescription,
  random: () => number,
  checks: Promise<string[]>[],
) {
  return () => {
    const saver = open();
    const commit = saver.commit.bind(saver);
    saver.commit = (...args) => {
      if (random() < 0.03) {
        const [{ plan }, ports] = [build(description, new EffectTracker()), virtualPorts()];
        checks.push(ports.settle(checkUnchangedCode([plan], open(), ports)));
      }
      return commit(...args);
    };
    return saver;
  };
}

async function check(description: GraphDescription, durability: Durability, random = generator(1)) {
  const tracker = new EffectTracker();
  const deployChecks: Promise<string[]>[] = [];
  const report = await checkCrashes({
    // Each simulated process builds its own graph.
    graph: () => build(description, tracker),
    input: { log: ["in"] },
    answers: resumeValueFor,
    durability,
    ports: () => virtualPorts({ seed: 1 }),
    store: () => withDeployChecks(tracker.store(), description, random, deployChecks),
    reset: () => tracker.clear(),
    effects: () => tracker.effects(durability === "sync"),
  });
  expect((await Promise.all(deployChecks)).flat()).toEqual([]);
  // Checking the last crash is enough, because `checkCrashes` requires the same effects from all of them.
  expect(tracker.effects(durability === "sync")).toMatchObject({ unstableKeys: [], ranAgain: [] });
  if (durability === "sync") expect(tracker.notStored).toEqual([]);
  return report;
}

// Graphs that fail are included, and must fail in the same way.
test.each<[Durability, number]>([
  ["sync", scaled(16, 6_000)],
  ["async", scaled(10, 3_000)],
  ["exit", scaled(10, 3_000)],
])(
  "%s durability: %i random graphs recover from a crash before and after every write",
  { timeout: isLong ? 3_000_000 : 300_000 },
  async (durability, graphs) => {
    await replayable(async (random, seed) => {
      const total = { graphs: 0, tasks: 0, writes: 0, kills: 0, begunAgain: 0 };
      const statuses: Record<string, number> = {};
      const property = fc.asyncProperty(graphArb(1), async (description) => {
        const report = await check(description, durability, random);
        total.graphs++;
        total.kills += report.cuts;
        for (const key of ["tasks", "writes", "begunAgain"] as const) total[key] += report[key];
        statuses[report.status] = (statuses[report.status] ?? 0) + 1;
      });
      await fc.assert(property, { numRuns: graphs, seed });
      console.log(`${durability}, seed ${seed}: ${JSON.stringify({ ...total, ...statuses })}`);
      expect(statuses.succeeded ?? 0).toBeGreaterThan(graphs / 3);
      expect(total.kills).toBe(total.writes * 2);
      expect(total.begunAgain).toBeGreaterThan(graphs);
    });
  },
);

test("a node recovers from a crash inside a subgraph that it invokes", async () => {
  const graphOf = (node: Pick<NodeDescription, "kind" | "subgraph">): GraphDescription => ({
    nodes: [{ ...node, times: 1, isAsync: false, defer: false }],
    parents: [-1],
    conditional: [false],
    join: null,
    roundUntil: 0,
    stopsBefore: null,
  });
  for (const kind of ["plain", "calls"] as const) {
    const subgraph = graphOf({ kind, subgraph: null });
    expect((await check(graphOf({ kind: "invokes", subgraph }), "sync")).status).toBe("succeeded");
  }
});
