/** Failovers that leave a record in its line without the documents that lead to it, in virtual time. */

import { expect, test } from "vitest";
import { type JobOptions, workflow } from "../../../../src/mod.ts";
import { isInLine } from "../../../../src/run/store/in-line.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../../src/util/override-methods.ts";
import { snapshotStore } from "../../../simulation/cluster/store-failovers.ts";
import { TestCluster } from "../test-cluster.ts";

type Options = Pick<JobOptions<string>, "key" | "concurrency">;

const kinds: Options[] = [{ key: () => "k" }, { concurrency: 1 }];

/** The run "holder" keeps its permit until it gets a signal. */
async function setup(options: Options, change: (saver: Saver) => Partial<Saver> = () => ({})) {
  const { plan } = workflow({ name: "job", ...options }, async (id: string, ctx) => {
    if (id === "holder") await ctx.waitForSignal("go");
  });
  const cluster = new TestCluster(plan);
  const { world } = cluster;
  world.checker.onStoreCall = () => {};
  await cluster.addWorker("w0");
  const { open } = world;
  world.open = () => overrideMethods<Saver>(open(), change(open()));
  const serve = async () => {
    const { coordinator, proc } = cluster.addCoordinator();
    coordinator.loadedPlans = [plan];
    const runs = new RunsService(coordinator);
    await cluster.settle(coordinator.connect());
    runs.startTimers();
    const submit = (runId: string, fields = {}) =>
      cluster.settle(runs.submit({ graph: "job", runId, input: runId, ...fields }));
    const release = () => cluster.settle(runs.api.signal({ threadId: "holder", name: "go" }));
    return { coordinator, proc, submit, release };
  };
  const loseDocuments = (prefix: string) => {
    for (const key of world.store.documents.keys()) if (key.startsWith(prefix)) world.store.documents.delete(key);
  };
  const succeeds = (runId: string) => cluster.until(() => cluster.runState(runId).status === "succeeded");
  return { cluster, store: world.store, serve, loseDocuments, succeeds };
}

test.each(kinds)("with %j, a run whose entry is lost as its coordinator dies gets its turn", async (options) => {
  const { cluster, serve, loseDocuments, succeeds } = await setup(options);
  const { submit, proc } = await serve();
  for (const runId of ["holder", "next"]) await submit(runId);
  await cluster.advance(500);
  proc.kill();
  loseDocuments("inline/");

  const { release } = await serve();
  await cluster.advance(30_000);
  expect(isInLine(cluster.runState("next"))).toBe(true);
  await release();

  expect(await succeeds("next")).toBe(true);
});

test.each(kinds)("with %j, a run whose cancellation is lost just before its entry's deletion ends", async (options) => {
  let rollBack: (() => void) | undefined;
  let failovers = 0;
  const { cluster, store, serve, succeeds } = await setup(options, (saver) => ({
    readIncarnation: async () => String(failovers),
    deleteDocument(key, version) {
      if (rollBack && key.startsWith("inline/") && failovers++ === 0) rollBack();
      return saver.deleteDocument(key, version);
    },
  }));
  const { coordinator, submit, release } = await serve();
  for (const runId of ["holder", "next"]) await submit(runId);
  await cluster.advance(60_000);
  rollBack = snapshotStore(store);
  await cluster.settle(coordinator.cancel("next"));
  await cluster.advance(1_000);
  expect(cluster.runState("next")).toMatchObject({ status: "queued", coordinator: "line" });

  await release();

  expect(await succeeds("next")).toBe(true);
});

test.each(kinds)("with %j, a delayed run whose reminder is lost starts when it is due", async (options) => {
  const { cluster, serve, loseDocuments, succeeds } = await setup(options);
  await (await serve()).submit("later", { delayMs: 40_000 });
  loseDocuments("line");

  await cluster.advance(35_000);
  expect(isInLine(cluster.runState("later"))).toBe(true);

  expect(await succeeds("later")).toBe(true);
});

test("runs whose entries have neither a head nor a reminder end", async () => {
  const { cluster, serve, loseDocuments, succeeds } = await setup({ concurrency: 1 });
  const { submit, proc } = await serve();
  for (const runId of ["holder", "next"]) await submit(runId);
  await cluster.advance(500);
  proc.kill();
  loseDocuments("line");

  await serve();

  expect(await succeeds("next")).toBe(true);
});

test("the scan pages through a backlog, changes no run that has its documents, and then stops", async () => {
  let listings = 0;
  const { cluster, store, serve } = await setup({ concurrency: 1 }, (saver) => ({
    listRuns(query) {
      if (query.coordinator === "line") listings++;
      return saver.listRuns(query);
    },
  }));
  const { submit } = await serve();
  const runIds = Array.from({ length: 60 }, (_, index) => `r${10 + index}`);
  for (const runId of ["holder", ...runIds]) await submit(runId);
  await submit("later", { delayMs: 3_600_000 });
  const listEntries = () => [...store.documents.keys()].filter((key) => key.startsWith("inline/")).sort();
  const entries = listEntries();
  store.documents.delete(entries.at(-1)!);

  await cluster.advance(90_000);
  expect(listEntries()).toEqual(entries);
  expect([...runIds, "later"].filter((runId) => cluster.runState(runId).revision > 2)).toEqual([runIds.at(-1)]);

  listings = 0;
  await cluster.advance(300_000);
  expect(listings).toBe(0);
});
