import { expect, test, vi } from "vitest";
import { Annotation, START, StateGraph } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";

test("a retry warning names the node", async () => {
  const log = vi.fn();
  const node = vi.fn(async () => ({})).mockRejectedValueOnce(new Error("down"));
  await new StateGraph({ n: Annotation<number>() })
    .addNode("flaky", node, { retryPolicy: { initialInterval: 0 } })
    .addEdge(START, "flaky")
    .compile({ ports: { ...systemPorts, logger: { log } } })
    .invoke({});
  expect(log).toHaveBeenCalledWith("warn", expect.any(String), expect.objectContaining({ name: "flaky" }));
});
