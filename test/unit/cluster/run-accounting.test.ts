/** A coordinator's counters and caches must not accumulate rejected or finished runs. */
import { expect, test } from "vitest";
import type { AgentmaticError } from "../../../src/errors.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { buildRunSpec } from "../../../src/run/request/build-run-spec.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const codeOf = (thrown: AgentmaticError) => thrown.code;

test("runs rejected for their whenBusy strategy do not occupy the queue", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  // A worker with a private memory store does not support the "interrupt" strategy.
  await cluster.addWorker("w", { saver: new MemorySaver() });
  const { coordinator } = cluster.addCoordinator({ queue: { max: 3 } });
  for (let i = 0; i < 5; i++) {
    const request = cluster.request({ runId: `r${i}`, threadId: `t${i}`, whenBusy: "interrupt" });
    expect(await cluster.settle(coordinator.start(request).then(() => "accepted", codeOf))).toBe("Unsupported");
  }
  expect((await cluster.settle(coordinator.start(cluster.request()))).created).toBe(true);
});

test("an unknown version in a request is not reported as a worker mismatch", async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  await cluster.addWorker("w");
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.connect());
  const request = cluster.request({ graph: { name: "steps", version: "made-up" } });
  expect(await cluster.settle(coordinator.start(request).then(() => "accepted", codeOf))).toBe("FailedPrecondition");
  expect([...coordinator.problems()]).toEqual([]);
});

test("finds a dead coordinator's run behind 10,000 runs of a live one", { timeout: 60_000 }, async () => {
  const cluster = new TestCluster(stepsGraph(() => undefined));
  const { proc } = await cluster.addWorker("w");
  const saver = new MemorySaver({ store: cluster.world.store });
  const admit = async (runId: string, coordinator: string) => {
    const fields = { ...cluster.request({ runId, threadId: runId }), input: encodeValue({}) };
    await saver.admit({ spec: buildRunSpec(fields, proc.ports), coordinator, whenBusy: "enqueue" });
  };
  for (let i = 0; i < 10_100; i++) await admit(`a${i}`, "busy");
  await admit("z", "gone");
  await saver.beat("gone");
  const beat = () => {
    void saver.beat("busy");
    cluster.sim.after(200, beat);
  };
  beat();
  const { coordinator } = cluster.addCoordinator();
  await cluster.settle(coordinator.connect());
  expect(await cluster.until(() => cluster.runState("z").status === "succeeded", 30_000)).toBe(true);
  expect(cluster.runState("a0").status).toBe("queued");
});
