import { expect, test, vi } from "vitest";
import { workerCapabilities } from "../../../src/run/versions/worker-capabilities.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { stepsGraph, TestCluster } from "./test-cluster.ts";

const capabilitiesOf05 = workerCapabilities.filter((name) => name !== "turn-files");

async function runOnWorker(packageVersion: string, capabilities: readonly string[]): Promise<string> {
  const cluster = new TestCluster(stepsGraph(() => {}));
  const { worker } = await cluster.addWorker("w0");
  vi.spyOn(worker, "info", "get").mockReturnValue({ ...worker.info, packageVersion, capabilities });
  const { end } = await cluster.settle(cluster.addCoordinator().coordinator.start(cluster.request()));
  return (await cluster.settle(end)).status;
}

test.each([
  ["0.5.0", capabilitiesOf05, "agentmatic 0.5.0"],
  ["0.1.0", [], "agentmatic 0.1.0"],
  ["", capabilitiesOf05, "an unknown version of agentmatic"],
])("the handshake refuses a worker before 0.6 that reports the version %j", async (version, capabilities, named) => {
  await expect(runOnWorker(version, capabilities)).rejects.toEqual(
    errorWith("FailedPrecondition", {}, `Worker w0 gets no runs: it has ${named}, and this coordinator needs 0.6`),
  );
});

test.each([
  ["0.6.0", workerCapabilities],
  ["", workerCapabilities],
  ["0.10.0", []],
])("the handshake accepts a worker of 0.6 or later that reports the version %j", async (version, capabilities) => {
  expect(await runOnWorker(version, capabilities)).toBe("succeeded");
});
