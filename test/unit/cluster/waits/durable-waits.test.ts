/** A sleeping run across a deploy, and its webhook, in virtual time. */
import { expect, test, vi } from "vitest";
import { MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { listChannel, TestCluster } from "../test-cluster.ts";

const release = (version: string) =>
  new StateGraph({ log: listChannel() })
    .addNode("nap", async (_, ctx) => {
      await ctx.sleep(20_000);
      return { log: [version] };
    })
    .addEdge(START, "nap")
    .plan({ name: "shop", version });

test("a sleeping run wakes on the next release, and passes its webhook on", async () => {
  const cluster = new TestCluster(release("1"));
  const old = await cluster.addWorker("w0");
  const { coordinator } = cluster.addCoordinator();
  const reported: (string | null)[] = [];
  const finalReport = Promise.withResolvers<void>();
  const fetch = async (_url: unknown, init?: RequestInit) => {
    if (reported.push(new Headers(init?.headers).get("webhook-id")) === 2) finalReport.resolve();
    return new Response();
  };
  const runs = new RunsService(coordinator, {
    webhooks: { secret: `whsec_${btoa("s".repeat(32))}`, hosts: ["127.0.0.1"], fetch },
  });
  runs.startBackgroundJobs();
  await cluster.settle(runs.submit({ graph: "shop", runId: "r", webhook: "http://127.0.0.1/hook" }));
  await cluster.settle(runs.wait("r", { until: "pause" }));

  old.proc.kill();
  await cluster.addWorker("w1", { graphs: [release("2")] });
  coordinator.addWorker("w1");
  await cluster.settle(finalReport.promise, 200_000);

  expect(reported).toEqual(["r", "r~wake1"]);
  expect((await cluster.settle(runs.wait("r"))).output).toEqual({ log: ["2"] });
  runs.close();
});

test("a coordinator outside the region cancels a wait without reading its checkpoint", async () => {
  const cluster = new TestCluster(release("1"));
  const region = "eu-west-1";
  const open = () => new MemorySaver({ store: cluster.world.store, region });
  await cluster.addWorker("w0", { region, saver: open() });
  const inside = new RunsService(cluster.addCoordinator({ region, saver: open() }).coordinator, {});
  inside.startBackgroundJobs();
  await cluster.settle(inside.submit({ graph: "shop", runId: "r", context: { residency: "eu" } }));
  await cluster.settle(inside.wait("r", { until: "pause" }));

  const saver = open();
  const get = vi.spyOn(saver, "get");
  const outside = new RunsService(cluster.addCoordinator({ region: "us-east-1", saver }).coordinator, {});
  expect(await cluster.settle(outside.cancel("r"))).toMatchObject({ status: "cancelled" });
  await cluster.settle(cluster.sim.sleep(30_000));

  expect(cluster.runState().status).toBe("cancelled");
  expect(get).not.toHaveBeenCalled();
  inside.close();
});
