// @isolate It measures the process's memory.
/** Streams from real worker processes, over gRPC. */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Command, CompiledGraph, MemorySaver, type StreamMode } from "../../../src/mod.ts";
import type { RunEvent } from "../../../src/run/events/run-event.ts";
import { decodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { retainedMemory } from "../../support/measure/retained-memory.ts";
import { until } from "../../support/wait.ts";
import { counter, everything } from "./stream-graphs.ts";
import { bindGraph } from "./support/bind-graph.ts";
import { Cluster } from "./support/cluster.ts";

const graphs = join(import.meta.dirname, "stream-graphs.ts");

async function read(graph: CompiledGraph, input: unknown, config: object): Promise<unknown[]> {
  const parts: unknown[] = [];
  for await (const part of graph.stream(input as never, config)) parts.push(part);
  return JSON.parse(JSON.stringify(parts, (key, value) => (key === "timestamp" ? "" : value)));
}

test("streams the same events as a local run in every mode, including subgraphs", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { address } = await cluster.startWorker({ graphs });
  const coordinator = cluster.coordinator([address]);
  await cluster.ready(coordinator, 1);
  const remote = bindGraph(everything, coordinator, cluster.saver) as unknown as CompiledGraph;
  const local = new CompiledGraph(everything.plan, { checkpointer: new MemorySaver() });
  const streamMode: StreamMode[] = ["values", "updates", "messages", "custom", "tasks", "checkpoints", "debug"];
  for (const durability of ["sync", "async", "exit"] as const) {
    const config = { threadId: durability, streamMode, subgraphs: true, durability };
    const firstParts = await read(local, {}, { ...config, runId: `${durability}-1` });
    expect(await read(remote, {}, { ...config, runId: `${durability}-1` })).toEqual(firstParts);
    const resume = new Command({ resume: "Ada" });
    const resumedParts = await read(local, resume, { ...config, runId: `${durability}-2` });
    expect(await read(remote, resume, { ...config, runId: `${durability}-2` })).toEqual(resumedParts);
    expect(firstParts.length + resumedParts.length).toBeGreaterThan(40);
    const [localState, remoteState] = await Promise.all(
      [local, remote].map((graph) => graph.getState(config, { subgraphs: true })),
    );
    expect(remoteState?.values).toEqual(localState?.values);
    expect(remoteState?.values).toMatchObject({ who: "Ada" });
  }
});

test.each(["sync", "async"] as const)(
  "%s: streams each committed step once, net of retractions, when a worker is killed",
  async (durability) => {
    await using cluster = await Cluster.open("sqlite");
    const [first, second] = [await cluster.startWorker({ graphs }), await cluster.startWorker({ graphs })];
    const coordinator = cluster.coordinator([first.address, second.address]);
    await cluster.ready(coordinator, 2);
    const gate = join(cluster.folder, "gate");
    const input = { n: 0, to: 40, bytes: 0, stopAt: 30, gate };
    const graph = bindGraph(counter, coordinator, cluster.saver);
    const handle = await graph.start(input, { threadId: "t", runId: "r", durability }, ["updates", "custom"]);
    const events: RunEvent[] = [];
    const reading = (async () => {
      for await (const event of handle.events) events.push(event);
    })();
    await until(() => events.some(({ kind, data }) => kind === "custom" && decodeValue(data) === "30 by 1"), {
      what: "step 30",
      timeoutMs: 30_000,
    });
    const { owner } = (await cluster.saver.getRun("r"))!.state;
    const worker = [first, second].find(({ id }) => id === owner)!;
    await worker.child.kill();
    await writeFile(gate, "");
    expect((await handle.end).status).toBe("succeeded");
    await reading;
    let steps: { seq: number; n: number }[] = [];
    let customAttempts: number[] = [];
    for (const { kind, seq, attempt, data } of events) {
      const value = decodeValue(data) as { n: number; attempt: number; after?: number };
      if (kind === "updates") steps.push({ seq, n: value.n });
      if (kind === "custom") customAttempts.push(attempt);
      if (kind !== "retract") continue;
      customAttempts = customAttempts.filter((emittedBy) => emittedBy > value.attempt);
      if (value.after !== undefined) steps = steps.filter((step) => step.seq <= value.after!);
    }
    expect(steps.map(({ n }) => n)).toEqual(Array.from({ length: 40 }, (_, index) => index + 1));
    expect(new Set(customAttempts)).toEqual(new Set([2]));
    expect(events.filter(({ kind }) => kind === "retract").length).toBeGreaterThan(0);
  },
);

test("a stalled reader applies backpressure to a remote worker", async () => {
  await using cluster = await Cluster.open("sqlite");
  const { address } = await cluster.startWorker({ graphs });
  const coordinator = cluster.coordinator([address]);
  await cluster.ready(coordinator, 1);
  const input = { n: 0, to: 1_000, bytes: 100_000, stopAt: -1, gate: "" };
  const graph = bindGraph(counter, coordinator, cluster.saver);
  const config = { threadId: "t", runId: "r", durability: "exit", streamMode: "custom" } as const;
  const events = graph.stream(input, config);
  await events.next();
  const retainedBytes = async () => {
    const { heapUsed, external } = await retainedMemory();
    return heapUsed + external;
  };
  const before = await retainedBytes();
  const { metrics } = cluster.workers[0]!;
  const isResponsive = async () => (await fetch(`http://${metrics}/metrics`)).ok;
  // The run emits 100 MB, and only part of that may be buffered.
  let lease = -1;
  for (let renewals = 0; renewals < 2; ) {
    const record = await cluster.saver.getRun("r");
    expect(record?.state.status).toBe("running");
    if (record!.state.lease !== lease) renewals++;
    lease = record!.state.lease;
    expect(await isResponsive()).toBe(true);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  expect((await retainedBytes()) - before).toBeLessThan(80_000_000);
  let received = 1;
  for await (const part of events) received += (part as string).length === 100_000 ? 1 : 0;
  expect(received).toBe(1_000);
  expect((await cluster.saver.getRun("r"))?.state.status).toBe("succeeded");
});
