import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Cluster } from "../e2e/cluster/support/cluster.ts";
import { cleanVerdict } from "../e2e/cluster/support/durability-checker.ts";
import { startGated } from "../e2e/cluster/support/load-generator.ts";
import { until } from "../support/wait.ts";

test("a run on SQLite survives the SIGKILL of its worker, and repeats only its unfinished step", async () => {
  await using cluster = await Cluster.open("sqlite");
  const workers = await cluster.startWorkers(2);
  const coordinator = cluster.coordinator(workers.map(({ address }) => address));
  await cluster.ready(coordinator, workers.length);
  const gate = join(cluster.folder, "gate");
  const { end } = await startGated(cluster, coordinator, "held", gate);
  const { pid } = await until(() => cluster.starts("held").find(({ node }) => node === "long"), { what: "the step" });

  await workers.find((worker) => worker.pid === pid)!.child.kill();
  writeFileSync(gate, "");

  expect(await end).toMatchObject({ status: "succeeded" });
  const starts = cluster.starts("held").map(({ node, attempt }) => `${node}@${attempt}`);
  expect(starts).toEqual(["before@1", "long@1", "long@2", "after@2"]);
  expect(await cluster.verdict()).toMatchObject(cleanVerdict(1));
});
