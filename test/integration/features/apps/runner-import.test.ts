// @isolate It mocks a module.
// This test needs a process that has not loaded the runner. Unit tests share modules, so it cannot be one of them.
import { expect, test, vi } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";

test("retries a failed import of the local runner on the next run", async () => {
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("add", ({ n }) => ({ n: n + 1 }))
    .addEdge(START, "add")
    .compile({ checkpointer: new MemorySaver() });
  vi.doMock("../../../../src/sdk/state-graph/stored-runs.ts", () => Promise.reject(new Error("network unreachable")));
  await expect(graph.invoke({ n: 1 }, { threadId: "t" })).rejects.toThrow(
    expect.objectContaining({ cause: expect.objectContaining({ message: "network unreachable" }) }),
  );
  vi.doUnmock("../../../../src/sdk/state-graph/stored-runs.ts");
  expect(await graph.invoke({ n: 1 }, { threadId: "t" })).toEqual({ n: 2 });
});
