/** A draining worker hands off its runs without losing progress, in every durability mode. */
import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import { encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { TestCluster } from "../../../unit/cluster/test-cluster.ts";

const log = () => ({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) });

test.each(["sync", "async", "exit"] as const)(
  "%s: a hand-off repeats no finished step of the graph or its subgraph",
  async (durability) => {
    const starts: string[] = [];
    let release = () => {};
    const node =
      (name: string) =>
      async (_state: unknown, { attempt }: { attempt: number }) => {
        starts.push(`${name}@${attempt}`);
        if (name === "two") {
          await new Promise<void>((resolve) => {
            release = resolve;
          });
        }
        return { log: [name] };
      };
    const inner = new StateGraph(log())
      .addNode("one", node("one"))
      .addNode("two", node("two"))
      .addNode("three", node("three"))
      .addEdge(START, "one")
      .addEdge("one", "two")
      .addEdge("two", "three")
      .compile({ name: "inner" });
    const plan = new StateGraph(log())
      .addNode("before", node("before"))
      .addNode("call", async (_state, ctx) => (await ctx.invoke(inner, {})) as { log: string[] })
      .addNode("after", node("after"))
      .addEdge(START, "before")
      .addEdge("before", "call")
      .addEdge("call", "after")
      .plan({ name: "outer" });
    const cluster = new TestCluster(plan);
    const { worker } = await cluster.addWorker("w0");
    const { coordinator } = cluster.addCoordinator();
    const request = cluster.request({ settings: encodeValue({ durability }) });
    const handle = await cluster.settle(coordinator.start(request));
    await cluster.until(() => starts.includes("two@1"));
    await cluster.addWorker("w1");
    coordinator.addWorker("w1");
    await cluster.advance(1_000);
    const drained = worker.drain(10_000);
    release();
    await cluster.settle(drained);
    await cluster.settle(handle.end);
    expect(starts).toEqual(["before@1", "one@1", "two@1", "three@2", "after@2"]);
    expect(cluster.runState()).toMatchObject({ status: "succeeded", attempt: 2, poison: 0 });
  },
);
