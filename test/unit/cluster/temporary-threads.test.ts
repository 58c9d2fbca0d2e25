import { expect, test, vi } from "vitest";
import type { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { temporaryKey } from "../../../src/run/store/thread-record.ts";
import { createCleanupJobs } from "../../../src/scheduler/cleanup/cleanup-jobs.ts";
import { expireIfUnused } from "../../../src/scheduler/cleanup/expire-if-unused.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { virtualPorts } from "../../../src/testing/mod.ts";
import { openDataApi } from "../../support/data-api.ts";
import { listChannel, TestCluster } from "./test-cluster.ts";

const dayMs = 86_400_000;
const plan = new StateGraph({ log: listChannel() })
  .addNode("work", async (_, ctx) => {
    if (ctx.threadId === "sleeping") await ctx.sleep(2 * dayMs);
    return {};
  })
  .addEdge(START, "work")
  .plan({ name: "g" });

test("deletes only the finished threads of stateless runs", async () => {
  const cluster = new TestCluster(plan);
  await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const { ports } = coordinator;
  const runs = new RunsService(coordinator, {});
  const data = runs.data(undefined);
  const sweep = async () => {
    for (const threadId of ["done", "sleeping", "delayed", "fork"]) await expireIfUnused(coordinator, data, threadId);
    return (await data.searchThreads({ metadata: { owner: "mia" } })).threads.map(({ threadId }) => threadId).sort();
  };
  for (const threadId of ["done", "sleeping", "delayed"])
    await cluster.settle(data.createThread({ threadId, metadata: { [temporaryKey]: true, owner: "mia" } }));
  for (const threadId of ["done", "sleeping"])
    await cluster.settle(
      runs.submit({ graph: "g", threadId }).then(({ runId }) => runs.wait(runId, { until: "pause" })),
    );
  const atMs = Math.ceil(ports.clock.wallMs()) + 2 * dayMs;
  await cluster.settle(runs.putSchedule({ scheduleId: "s", atMs, run: { graph: "g", threadId: "delayed" } }));
  // A fork inherits the owner, but not the temporary mark.
  await cluster.settle(runs.fork({ threadId: "done", newThreadId: "fork" }));

  expect(await cluster.settle(sweep())).toEqual(["delayed", "done", "fork", "sleeping"]);
  vi.spyOn(ports.clock, "wallMs").mockReturnValue(atMs - dayMs);
  expect(await cluster.settle(sweep())).toEqual(["delayed", "fork", "sleeping"]);
  runs.close();
});

test("the due-time index finds a temporary thread", async () => {
  const ports = virtualPorts();
  const saver = new MemorySaver();
  const data = openDataApi(saver, { ports });
  const enforcer = { isInside: () => true, threadRule: async () => undefined };
  const { threadExpiry } = createCleanupJobs({ saver, ports, enforcer } as unknown as CoordinatorCore, () => data);
  threadExpiry.start("server");
  await ports.advance(dayMs / 8);
  await data.createThread({ threadId: "temporary", metadata: { [temporaryKey]: true } });
  await data.createThread({ threadId: "kept" });
  await ports.advance(dayMs / 8);
  expect((await data.searchThreads({})).threads).toMatchObject([{ threadId: "kept" }]);
  expect(await saver.listDocuments({ prefix: "due/", limit: 1 })).toEqual([]);
  await threadExpiry.close();
});
