import { expect, test, vi } from "vitest";
import { workflow } from "../../../src/mod.ts";
import { keyThreadId } from "../../../src/run/workflow-key.ts";
import { errorWith } from "../../support/error-matchers.ts";
import { newRun, TestCluster } from "./test-cluster.ts";

test("a worker that is called without a coordinator takes a free permit itself, and refuses a run beyond the limit", async () => {
  const [started, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const job = workflow({ name: "steps", concurrency: 1 }, (_: object, ctx) =>
    ctx.task("work", () => {
      started.resolve();
      return gate.promise;
    }),
  );
  const cluster = new TestCluster(job.plan);
  const { worker } = await cluster.addWorker("w");
  const call = async (runId: string) => {
    const frames = worker.endpoint.execute({ ...newRun(runId), threadId: runId }, new AbortController().signal);
    for await (const frame of frames) if (frame.type === "end") return frame.status;
    return undefined;
  };
  const first = call("first");
  await cluster.settle(started.promise);
  await expect(cluster.settle(call("second"))).rejects.toEqual(errorWith("ResourceExhausted"));
  gate.resolve();
  expect([await cluster.settle(first), await cluster.settle(call("third"))]).toEqual(["succeeded", "succeeded"]);
});

test.each(["own", keyThreadId("steps", "k", undefined, "")])(
  "it refuses a workflow with a key, on thread %s",
  async (threadId) => {
    const body = vi.fn();
    const cluster = new TestCluster(workflow({ name: "steps", key: () => "k" }, body).plan);
    const { worker } = await cluster.addWorker("w");
    const frames = worker.endpoint.execute({ ...newRun("r"), threadId }, new AbortController().signal);
    await expect(cluster.settle(frames[Symbol.asyncIterator]().next())).rejects.toEqual(
      errorWith("InvalidArgument", { reason: "has-key" }),
    );
    expect(body).not.toHaveBeenCalled();
  },
);
