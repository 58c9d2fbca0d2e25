import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { expect, onTestFinished, test, vi } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { buildGraph } from "../../../fixtures/held-runs/graph.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";

test("a stored race ends, a stored held run gets its turn, and a stored cleanup is not repeated", async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-held-"));
  const path = join(folder, "store.db");
  await writeFile(
    path,
    gunzipSync(await readFile(join(import.meta.dirname, "../../../fixtures/held-runs/store.db.gz"))),
  );
  const saver = new SqliteSaver({ path });
  const cleanup = vi.fn();
  onTestFinished(async () => {
    await saver.close();
    await rm(folder, { recursive: true });
  });
  const { graph } = (await inApp({ graph: buildGraph(false, systemPorts, cleanup) }, saver)).graphs;
  const hasFinished = async () => (await graph.getState({ threadId: "waiting" }))?.values === "overdue, next";
  await until(hasFinished, { what: "the held run" });
  await graph.invoke("again", { threadId: "cleaned" });
  expect(cleanup).not.toHaveBeenCalled();
});
