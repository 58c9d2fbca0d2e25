/** A dead letter keeps its key or permit until its cleanup handler has ended, in virtual time. */
import { expect, onTestFinished, test } from "vitest";
import { type NodeContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { TestCluster } from "../test-cluster.ts";

const cases = [
  { key: () => "k" },
  { concurrency: 1 },
  { concurrency: { limit: 1, releaseWhileWaiting: true } },
].flatMap((options) => [[options, "lives"] as const, [options, "dies"] as const]);

test.each(cases)("with %j, the next run waits for the cleanup if the coordinator %s", async (options, fate) => {
  const log: string[] = [];
  const cleanup = async (_: string, __: unknown, ctx: NodeContext) => {
    log.push("cleaning");
    await sleep(ctx.ports.timers, 25_000);
    log.push("cleaned");
  };
  const { plan } = workflow({ name: "job", ...options, cleanup }, (id: string, ctx) =>
    ctx.task("work", () => (id === "next" ? log.push(id) : new Promise(() => {}))),
  );
  const cluster = new TestCluster(plan);
  const serve = () => {
    const { coordinator, proc } = cluster.addCoordinator();
    coordinator.loadedPlans = [plan];
    const runs = new RunsService(coordinator);
    void coordinator.connect();
    runs.startTimers();
    onTestFinished(() => void runs.close());
    return { runs, coordinator, proc };
  };
  let worker = await cluster.addWorker("w0");
  const { runs, coordinator, proc } = serve();
  if (fate === "dies")
    coordinator.observe(({ type }) => type === "handoff" && cluster.runState("poison")!.poison > 0 && proc.kill());
  for (const id of ["poison", "next"])
    await cluster.settle(runs.submit({ graph: "job", runId: id, input: id, maxAttempts: 1 }));
  await cluster.advance(2_000);
  for (let kills = 0; kills < 3 && !cluster.runState("poison")?.poison; kills++) {
    worker.proc.kill();
    await cluster.advance(10_000);
    worker = await cluster.addWorker("w0");
    await cluster.advance(10_000);
  }
  if (fate === "dies") serve();
  await cluster.advance(90_000);
  expect([cluster.runState("poison")?.status, log]).toEqual(["dead", ["cleaning", "cleaned", "next"]]);
});
