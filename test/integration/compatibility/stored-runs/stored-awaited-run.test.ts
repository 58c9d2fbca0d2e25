/** Reads what `test/fixtures/awaited-run/make.ts` has stored. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { listAwaitedRuns } from "../../../../src/storage/waits/lines/awaited-runs.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { defineGraphs } from "../../../fixtures/awaited-run/graphs.ts";
import { root } from "../../../support/imports.ts";
import { createProject } from "../../../support/project.ts";
import { createReplica } from "../../../support/replica.ts";

test("a stored reminder names the run that a task awaits, and is deleted once it is due", async () => {
  const path = join(createProject(), "store.db");
  writeFileSync(path, gunzipSync(readFileSync(join(root, "test/fixtures/awaited-run/store.db.gz"))));
  await using store = new SqliteSaver({ path });
  const listStored = () => listAwaitedRuns(store, "waiter", Date.parse("2027-01-01T00:00:05.000Z"));
  expect(await listStored()).toEqual(["blocked"]);

  const ports = virtualPorts({ seed: 2, startAt: "2027-01-01T00:10:00.000Z" });
  const graphs = defineGraphs((runId): Promise<unknown> => app.graphs.limited.run(runId).result());
  const app = createReplica({ graphs, store, ports });
  await ports.settle(app.start());
  for (const runId of ["holder", "blocked"]) await ports.settle(app.graphs.limited.run(runId).signal("end", runId));
  expect(await ports.settle(app.graphs.waiter.run("waiter").result())).toBe("blocked");
  await expect.poll(() => ports.advance(1_000).then(listStored), { interval: 1 }).toEqual([]);
  await ports.settle(app.close());
});
