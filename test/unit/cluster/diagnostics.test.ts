import { expect, test, vi } from "vitest";
import { AgentmaticError } from "../../../src/errors.ts";
import { sleep } from "../../../src/ports.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

async function rejectingWorker(cluster: TestCluster): Promise<void> {
  const { worker } = await cluster.addWorker("w");
  vi.spyOn(worker.endpoint, "link").mockImplementation(() => ({
    [Symbol.asyncIterator]: () => ({
      next: () => Promise.reject(new AgentmaticError("Unauthenticated", "unknown token")),
    }),
  }));
}

test("a late rejection fails a just-accepted run, while an older run waits for the fix", async () => {
  const cluster = new TestCluster(stepsGraph(() => {}));
  const { coordinator, proc } = cluster.addCoordinator({ workers: ["w"] });
  const older = await cluster.settle(coordinator.start(cluster.request({ context: { caller: "tenant" } })));
  await cluster.settle(sleep(proc.ports.timers, 11_000));
  const recent = await cluster.settle(coordinator.start(cluster.request({ runId: "r2", threadId: "t2" })));
  await rejectingWorker(cluster);
  expect((await cluster.settle(recent.end)).error).toMatchObject({ details: { connectionError: "Unauthenticated" } });

  const waiting = await cluster.settle(coordinator.explainWait(older.record));
  expect(waiting).toMatchObject({ reason: "no-worker", message: expect.stringContaining("token") });
  expect(waiting.message).not.toContain("unknown token");
  await cluster.addWorker("w");
  expect((await cluster.settle(older.end)).status).toBe("succeeded");
});

test("a worker logs where a node threw, but not the message", async () => {
  const cluster = new TestCluster(stepsGraph(() => Promise.reject(new RangeError("card 4242"))));
  const { coordinator, proc } = cluster.addCoordinator({ workers: ["w"] });
  const log = vi.fn();
  await cluster.addWorker("w", { ports: { ...proc.ports, logger: { log } } });
  await cluster.settle((await cluster.settle(coordinator.start(cluster.request()))).end);
  const fields = {
    runId: "r",
    node: "one",
    error: "RangeError",
    at: expect.stringMatching(/diagnostics\.test\.ts:\d+/),
  };
  expect(log).toHaveBeenCalledWith("warn", expect.any(String), expect.objectContaining(fields));
  expect(JSON.stringify(log.mock.calls)).not.toContain("card 4242");
});
