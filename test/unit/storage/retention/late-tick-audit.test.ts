import { expect, test, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { portsAt, seedRun } from "../../../support/data-api.ts";
import { stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const region = "eu-west-1";

test.each([
  { erased: "mia", hasOtherWork: false, records: 0 },
  { erased: "mia", hasOtherWork: true, records: 0 },
  { erased: "noah", hasOtherWork: false, records: 1 },
])("a tick that is admitted after its owner's erasure leaves no audit record: %j", async (given) => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  cluster.world.open = () => new MemorySaver({ store: cluster.world.store, region });
  const saver = cluster.world.open();
  await cluster.addWorker("w0", { region });
  const { coordinator } = cluster.addCoordinator({ region });
  const erased = Promise.withResolvers<void>();
  vi.spyOn(coordinator, "start").mockImplementationOnce(async (request) => {
    await erase(saver, { user: given.erased }, { ports: portsAt(() => 0) });
    if (given.hasOtherWork) await seedRun(saver, { runId: "other", threadId: "t", atMs: 0 });
    erased.resolve();
    return await coordinator.start(request);
  });
  const run = { graph: "steps", threadId: "t", context: { user: "mia", residency: { regions: [region] } } };

  void new RunsService(coordinator).api.putSchedule({ scheduleId: "s", atMs: 0, run });
  await cluster.settle(erased.promise);
  await cluster.advance(1_000);

  expect(await saver.listDocuments({ prefix: "evidence/", limit: 9 })).toHaveLength(given.records);
});
