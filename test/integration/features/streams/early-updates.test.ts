import { describe, expect, it, onTestFinished } from "vitest";
import { Annotation, Command, CompiledGraph, MemorySaver, Send, START, StateGraph } from "../../../../src/mod.ts";
import type { JoinedEvent } from "../../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

/** Three tasks of one node that finish in reverse order, each when the previous one's update has been `seen`. */
async function setUp() {
  const gates = [0, 1].map(() => Promise.withResolvers<void>());
  const graph = new StateGraph({ n: Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 }) })
    .addNode<number>("work", async (n) => {
      await gates[n]?.promise;
      return { n };
    })
    .addNode("last", () => ({ n: 9 }))
    .addConditionalEdges(START, () => [0, 1, 2].map((n) => new Send("work", n)))
    .addEdge("work", "last")
    .compile({ name: "fan" });
  const cluster = await InProcessCluster.start([graph.plan]);
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  const order: number[] = [];
  const seen = (update: unknown) => {
    const { n } = update as { n: number };
    order.push(n);
    gates[n - 1]?.resolve();
  };
  return { graph, cluster, order, seen };
}

it.each(["ephemeral", "local", "workers", "peers"] as const)(
  "%s: updates arrive once, before slower siblings end",
  async (where) => {
    const { graph, cluster, order, seen } = await setUp();
    const local = new CompiledGraph(graph.plan, { checkpointer: new MemorySaver() }) as unknown as typeof graph;
    const graphs = { ephemeral: graph, local, workers: cluster.bind(graph), peers: cluster.asClient(graph) };
    for await (const chunk of graphs[where].stream({}, { threadId: "t" })) seen(Object.values(chunk as object)[0]);
    expect(order).toEqual([2, 1, 0, 9]);
  },
);

it("does not repeat an early update when the commit is replayed after a broken link", async () => {
  const { graph, cluster, order, seen } = await setUp();
  for await (const chunk of cluster.bind(graph).stream({}, { threadId: "t" })) {
    if (order.length === 1) cluster.disconnect();
    seen(Object.values(chunk as object)[0]);
  }
  expect(order).toEqual([2, 1, 0, 9]);
});

it("resumes after any event without duplicates, from the buffer and from the store", async () => {
  const { cluster, seen } = await setUp();
  const services = [new RunsService(cluster.coordinator), new RunsService(cluster.coordinator)] as const;
  for (const service of services) onTestFinished(() => service.close());
  const { runId } = await services[0].submit({ graph: "fan", events: ["updates"] });
  const read = async (service: RunsService, from: { after?: string }) => {
    const events: JoinedEvent[] = [];
    for await (const frame of service.join(runId, { events: ["updates"], ...from })) {
      if (frame.type === "end") break;
      events.push(frame);
      seen(frame.data);
    }
    return events;
  };
  const contents = (events: JoinedEvent[]) => events.map(({ data }) => JSON.stringify(data)).sort();
  const live = await read(services[0], {});
  expect(live).toHaveLength(4);
  for (const service of services) {
    for (const events of [live, await read(service, { after: live[0]!.id })]) {
      for (const [index, { id }] of events.entries()) {
        expect(contents(await read(service, { after: id }))).toEqual(contents(events.slice(index + 1)));
      }
    }
  }
});

it("does not mistake durable calls for early updates because of their run's ID", async () => {
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("sum", async (_, { task }) => ({ n: (await task("a", () => 1)) + (await task("b", () => 2)) }))
    .addEdge(START, "sum")
    .compile();
  const chunks: unknown[] = [];
  for await (const chunk of graph.stream({}, { runId: "early:shift" })) chunks.push(chunk);
  expect(chunks).toEqual([{ a: 1 }, { b: 2 }, { sum: { n: 3 } }]);
});

describe.each(["interrupts", "fails"] as const)("when a sibling %s", (how) => {
  const update = { charge: { n: 5 } };
  const resume = how === "fails" ? null : new Command({ resume: true });

  /** With `isSlow`, the sibling waits until the other task's update has been read. */
  async function setUpSiblings(where: "local" | "workers" | "peers", isSlow: boolean) {
    const seen = Promise.withResolvers<void>();
    let attempts = 0;
    const local = new StateGraph({ n: Annotation<number> })
      .addNode("charge", () => update.charge)
      .addNode("sibling", async (_state, ctx) => {
        if (isSlow) await seen.promise;
        if (how === "interrupts") ctx.interrupt("ok?");
        else if (attempts++ === 0) throw new Error("not now");
        return {};
      })
      .addEdge(START, "charge")
      .addEdge(START, "sibling")
      .compile({ name: "siblings", checkpointer: new MemorySaver() });
    const cluster = await InProcessCluster.start([local.plan]);
    onTestFinished(() => cluster[Symbol.asyncDispose]());
    const graph = { local, workers: cluster.bind(local), peers: cluster.asClient(local) }[where];
    const charges: unknown[] = [];
    const read = async (input: Parameters<typeof graph.stream>[0], runId: string) => {
      for await (const chunk of graph.stream(input, { threadId: "t", runId })) {
        if ("charge" in chunk) charges.push(chunk);
        seen.resolve();
      }
    };
    await read({}, "first").catch((thrown) => expect(thrown).toMatchObject({ code: "NodeFailed" }));
    await read(resume, "second");
    return { cluster, charges };
  }

  it.each(["local", "workers", "peers"] as const)("%s: the next run marks the repeated update", async (where) => {
    const { charges } = await setUpSiblings(where, true);
    expect(charges).toEqual([update, { ...update, __metadata__: { cached: true } }]);
  });

  it("streams a simultaneous update at once beside an interrupt, and with the next run after a failure", async () => {
    const repeats = how === "interrupts" ? [{ ...update, __metadata__: { cached: true } }] : [];
    expect((await setUpSiblings("local", false)).charges).toEqual([update, ...repeats]);
  });

  it("keeps the mark in a replay from the store", async () => {
    const service = new RunsService((await setUpSiblings("workers", true)).cluster.coordinator);
    onTestFinished(() => service.close());
    const marks: unknown[] = [];
    for await (const frame of service.join("second", { events: ["updates"] }))
      if (frame.type === "event") marks.push([frame.node, frame.cached]);
    expect(marks).toEqual([
      ["charge", true],
      ["sibling", undefined],
    ]);
  });
});
