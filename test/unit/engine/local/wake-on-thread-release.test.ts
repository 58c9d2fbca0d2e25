import { expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/virtual-clock.ts";
import { until } from "../../../support/wait.ts";

test("a queued call starts on the store's release notification, without polling", async () => {
  // The clock never advances, so no poll can fire.
  const ports = virtualPorts();
  const gates = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  let started = 0;
  const graph = new StateGraph(Annotation.Root({ n: Annotation<number>() }))
    .addNode("wait", async ({ n }) => {
      await gates[started++]!.promise;
      return { n: n + 1 };
    })
    .addEdge(START, "wait")
    .compile({ checkpointer: new MemorySaver(), ports });
  const first = graph.invoke({ n: 1 }, { threadId: "t" });
  await until(() => started === 1, { what: "the first call's step" });
  const second = graph.invoke({ n: 10 }, { threadId: "t" });
  // A new timer shows that the second call is waiting for its next poll.
  const before = ports.clock.pending;
  await until(() => ports.clock.pending > before, { what: "the second call to wait" });
  gates[0]!.resolve();
  expect(await first).toEqual({ n: 2 });
  gates[1]!.resolve();
  expect(await second).toEqual({ n: 11 });
});
