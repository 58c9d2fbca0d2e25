// How the saver's batchers are put together; batch.test.ts has their rules.
import { expect, test } from "vitest";
import { turn } from "../../../adapters/_shared/turn.ts";
import { makeBatches } from "../../../adapters/postgres/batches.ts";
import { admitEntry, CommitEntry } from "../../../adapters/postgres/entries.ts";
import { statements } from "../../../adapters/postgres/statements.ts";
import type { Store } from "../../../adapters/postgres/store.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { held, newSpec, nextCommit } from "../../../src/testing/fixture.ts";

test.each([
  { commits: 200, admissions: 0, whenBusy: "enqueue", sizes: [50, 50, 50, 50] },
  { commits: 100, admissions: 100, whenBusy: "enqueue", sizes: [50, 50] },
  { commits: 100, admissions: 100, whenBusy: "reject", sizes: [50, 50] },
] as const)("$commits commits beside $admissions admissions ($whenBusy) go as $sizes", async (given) => {
  const { commits, admissions, whenBusy } = given;
  const sizes: number[] = [];
  const run = (statement: string, [threadIds]: readonly string[]) => {
    if (statement.startsWith("WITH moved")) sizes.push(threadIds!.split(",").length);
    return new Promise(() => undefined);
  };
  const silent = { statements: statements("agentmatic", false), client: { run } } as unknown as Store;
  const batches = makeBatches(silent, 4, true, { after: () => () => undefined });
  const saver = new MemorySaver();
  const holdings = await Promise.all(Array.from({ length: commits }, () => held(saver)));
  for (let count = 0; count < admissions; count++)
    void batches.admits[whenBusy].add(admitEntry({ spec: newSpec(), coordinator: null, whenBusy }));
  for (const holding of holdings) void batches.commits.add(new CommitEntry(nextCommit(holding)));
  await turn();
  expect(sizes).toEqual(given.sizes);
});
