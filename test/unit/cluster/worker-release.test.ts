import { expect, test, vi } from "vitest";
import { errorWith } from "../../support/error-matchers.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

async function runOnWorker(packageVersion: string): Promise<string> {
  const cluster = new TestCluster(stepsGraph(() => {}));
  const { worker } = await cluster.addWorker("w0");
  vi.spyOn(worker, "info", "get").mockReturnValue({ ...worker.info, packageVersion });
  const { end } = await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request()));
  return (await cluster.settle(end)).status;
}

test.each([
  ["0.6.0", "agentmatic 0.6.0"],
  ["0.1.0", "agentmatic 0.1.0"],
  ["", "an unknown version of agentmatic"],
])("the handshake refuses a worker before 0.7 that reports the version %j", async (version, named) => {
  await expect(runOnWorker(version)).rejects.toEqual(
    errorWith("FailedPrecondition", {}, `Worker w0 gets no runs: it has ${named}, and this coordinator needs 0.7`),
  );
});

test.each(["0.7.0", "0.10.0"])("the handshake accepts a worker that reports the version %j", async (version) => {
  expect(await runOnWorker(version)).toBe("succeeded");
});
