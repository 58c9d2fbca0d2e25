// Runs random graphs and actions in LangGraph.js and agentmatic. Observable behavior must match, except for the entries
// in known-differences.ts, each of which has a maximum frequency.
import fc from "fast-check";
import { beforeAll, expect, test } from "vitest";
import { chooseSeed, givenPath, givenSeed, isLong, scaled } from "../../support/seed.ts";
import type { Library } from "./build-graph.ts";
import { type Comparison, compare } from "./compare-libraries.ts";
import { differences } from "./known-differences.ts";
import { agentmatic, langgraph } from "./libraries.ts";
import { caseArb } from "./random-graphs.ts";

/** The fast-check path of a single graph to replay. */
const path = givenPath();
const graphs = path !== undefined ? 1 : isLong ? scaled(1_000, 20_000) : 200;
/** A fixed seed means that a new failure comes from a code change. Long runs use random seeds. */
const defaultSeed = 3;

let theirs: Library;

beforeAll(async () => {
  theirs = await langgraph();
});

test("allows at most ten known differences, each with a unique ID and a bounded frequency", () => {
  expect(differences.length).toBeLessThanOrEqual(10);
  expect(new Set(differences.map(({ id }) => id)).size).toBe(differences.length);
  // A difference that ends the comparison must be rarer, or too little would be compared.
  for (const { id, maxShare, diverges } of differences) expect(maxShare, id).toBeLessThanOrEqual(diverges ? 0.2 : 0.4);
});

test(`${graphs} random graphs behave as they do in LangGraph.js`, {
  timeout: isLong ? 3_000_000 : 400_000,
}, async () => {
  const seed = isLong ? chooseSeed() : (givenSeed() ?? defaultSeed);
  const counts = new Map(differences.map(({ id }) => [id, 0]));
  let started = 0;
  let actions = 0;
  let identical = 0;
  const property = fc.asyncProperty(caseArb, async (testCase) => {
    started++;
    const result = await compare(theirs, agentmatic, testCase);
    actions += result.actions;
    if (result.found.length === 0) identical++;
    for (const { id } of result.found) counts.set(id, counts.get(id)! + 1);
    if (result.unexplained) throw new Error(JSON.stringify(describeDivergence(result.unexplained), null, 1));
  });
  const details = await fc.check(property, {
    seed,
    numRuns: graphs,
    interruptAfterTimeLimit: isLong ? 2_900_000 : 380_000,
    markInterruptAsFailure: true,
    includeErrorInReport: true,
    ...(path === undefined ? {} : { path, endOnFailure: true }),
  });
  if (details.failed) {
    // After a timeout there is no counterexample, and the graph that hung is the last one started.
    const at = details.counterexamplePath ?? path ?? String(started - 1);
    const replay = `AGENTMATIC_TEST_SEED=${seed} AGENTMATIC_TEST_PATH=${at} npx vitest run differential.test`;
    throw new Error(`${fc.defaultReportMessage(details)}\n\nreplay that graph with: ${replay}`);
  }
  const lines = differences.map(({ id }) => `  ${id}: ${counts.get(id)} (${percent(counts.get(id)! / started)})`);
  console.log(
    [
      `${started} graphs, ${actions} actions, seed ${seed}: ${identical} identical (${percent(identical / started)}), no unexplained differences`,
      ...lines,
    ].join("\n"),
  );
  if (path !== undefined) return;
  for (const { id, maxShare } of differences) expect(counts.get(id)! / started, id).toBeLessThanOrEqual(maxShare);
});

/** Summarizes a mismatch for the failure message. */
function describeDivergence({ theirs: reference, ours, history }: NonNullable<Comparison["unexplained"]>): object {
  const keys = Object.keys(ours) as (keyof typeof ours)[];
  const differing = keys.filter((key) => JSON.stringify(reference[key]) !== JSON.stringify(ours[key]));
  return {
    history,
    differing: Object.fromEntries(differing.map((key) => [key, { theirs: reference[key], ours: ours[key] }])),
  };
}

function percent(share: number): string {
  return `${(share * 100).toFixed(1)} %`;
}
