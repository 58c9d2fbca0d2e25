import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { systemPorts } from "../../../src/mod.ts";
import { buildGraph } from "../../fixtures/child-runs/graph.ts";
import { until } from "../../support/wait.ts";

test("a new process finishes a stored tree, and starts no child again", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-children-"));
  const path = join(folder, "store.db");
  await writeFile(path, gunzipSync(await readFile(join(import.meta.dirname, "../../fixtures/child-runs/store.db.gz"))));
  const saver = new SqliteSaver({ path });
  const graph = buildGraph(saver, systemPorts);
  onTestFinished(async () => {
    await graph.stopTimers();
    await saver.close();
    await rm(folder, { recursive: true });
  });
  await graph.startTimers();
  const result = async () => (await graph.getState({ threadId: "parent" }))?.values;
  await until(result, { what: "the parent" });
  expect(await result()).toEqual([3_000, 5, 4]);
  expect((await saver.listRuns({ limit: 99 })).filter(({ spec }) => spec.parent && spec.kind === "input")).toHaveLength(
    3,
  );
});
