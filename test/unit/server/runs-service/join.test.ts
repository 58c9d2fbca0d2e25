/** Tests clients that disconnect from a run and rejoin it on the same or another coordinator, in virtual time. */
import { describe, expect, test } from "vitest";
import type { NodeContext } from "../../../../src/engine/graph/nodes/node-context.ts";
import { START, StateGraph } from "../../../../src/mod.ts";
import type { JoinedEvent, JoinOptions } from "../../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { generator, isLong, sampled } from "../../../support/seed.ts";
import { collectEvents, listChannel, stepsGraph, TestCluster } from "../../cluster/test-cluster.ts";

const kinds = ["updates", "values", "custom"] as const;

/** Creates a cluster whose three steps each stream two tokens. */
async function streamingCluster(): Promise<TestCluster> {
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name: string, ctx: NodeContext) => {
      for (const word of ["a", "b"]) {
        ctx.stream(`${name} ${word}`);
        await cluster.sim.sleep(20);
      }
    }),
  );
  return cluster;
}

/** Reads up to `maxFrames` frames and disconnects. Returns true if the run has ended. */
async function read(
  runs: RunsService,
  events: JoinedEvent[],
  maxFrames = Number.POSITIVE_INFINITY,
  options: JoinOptions = {},
): Promise<boolean> {
  const after = events.at(-1)?.id;
  let left = maxFrames;
  for await (const frame of runs.join("r", { events: kinds, ...(after ? { after } : {}), ...options })) {
    if (frame.type === "end") return true;
    events.push(frame);
    if (--left === 0) break;
  }
  return false;
}

/** Reads a run to its end, reconnecting to the next service after each error and after every `maxFrames` frames. */
async function readWithReconnects(services: readonly RunsService[], maxFrames: () => number): Promise<JoinedEvent[]> {
  const events: JoinedEvent[] = [];
  for (let turn = 0; ; turn++) {
    try {
      if (await read(services[turn % services.length]!, events, maxFrames())) return events;
    } catch (thrown) {
      expect(thrown).toMatchObject({ code: "Unavailable" });
    }
  }
}

/** Returns the run's events as a new coordinator replays them from the store. */
async function replayFromStore(cluster: TestCluster): Promise<JoinedEvent[]> {
  const events: JoinedEvent[] = [];
  await cluster.settle(read(new RunsService(cluster.addCoordinator().coordinator), events));
  return events;
}

const committed = (events: readonly JoinedEvent[]) => events.filter(({ seq }) => seq > 0);
const summarizeCommitted = (events: readonly JoinedEvent[]) =>
  committed(events).map(({ id, kind, node, data }) => ({ id: id.replace(/@.*/, ""), kind, node, data }));

/** Returns the tokens that were followed by a commit and not retracted. */
function confirmedTokens(events: readonly JoinedEvent[]): unknown[] {
  let pending: unknown[] = [];
  const confirmed: unknown[] = [];
  for (const { kind, seq, data } of events) {
    if (kind === "retract") pending = [];
    else if (seq === 0) pending.push(data);
    else confirmed.push(...pending.splice(0));
  }
  return confirmed;
}

describe("a client that disconnects repeatedly", () => {
  const all = ["one a", "one b", "two a", "two b", "three a", "three b"];

  test.each([1, 2, 3, 5])("misses nothing on the same coordinator (%i events per connection)", async (maxFrames) => {
    const cluster = await streamingCluster();
    await cluster.addWorker("w0");
    const runs = new RunsService(cluster.addCoordinator().coordinator);
    await cluster.settle(runs.submit({ graph: "steps", runId: "r", events: kinds }));
    const events = await cluster.settle(readWithReconnects([runs], () => maxFrames));
    const replayed = await replayFromStore(cluster);
    expect(summarizeCommitted(events)).toEqual(summarizeCommitted(replayed));
    expect(committed(events)).toHaveLength(7);
    expect(events.filter(({ kind }) => kind === "retract")).toEqual([]);
    expect(confirmedTokens(events)).toEqual(all);
  });

  test.each([1, 2, 3, 5])(
    "gets each committed event once across two coordinators (%i events per connection)",
    async (maxFrames) => {
      const cluster = await streamingCluster();
      await cluster.addWorker("w0");
      const services = [0, 1].map(() => new RunsService(cluster.addCoordinator().coordinator));
      await cluster.settle(services[0]!.submit({ graph: "steps", runId: "r" }));
      const events = await cluster.settle(readWithReconnects(services, () => maxFrames));
      const replayed = await replayFromStore(cluster);
      expect(summarizeCommitted(events)).toEqual(summarizeCommitted(replayed));
    },
  );
});

test.each([false, true])(
  "a client that joins at any time misses no committed event (other subscribers: %s)",
  async (others) => {
    const times = Array.from({ length: 75 }, (_, index) => 2 * index);
    for (const atMs of sampled(times, 25, Number(others))) {
      const cluster = await streamingCluster();
      // With a slow link, supersteps are committed before the worker learns of the subscriber.
      cluster.world.linkMs = 40;
      await cluster.addWorker("w0");
      const { coordinator } = cluster.addCoordinator();
      const runs = new RunsService(coordinator);
      await cluster.settle(runs.submit({ graph: "steps", runId: "r" }));
      if (others) collectEvents(await cluster.settle(coordinator.join("r", kinds)));
      await cluster.settle(cluster.sim.sleep(atMs));
      const events: JoinedEvent[] = [];
      await cluster.settle(read(runs, events));
      expect(summarizeCommitted(events), `after ${atMs} ms`).toEqual(
        summarizeCommitted(await replayFromStore(cluster)),
      );
    }
  },
);

test("delivers each committed event once across coordinators while workers are killed and links drop", async () => {
  const seedCount = isLong ? 80 : 24;
  let handoffs = 0;
  for (let seed = 1; seed <= seedCount; seed++) {
    const random = generator(seed);
    const cluster = await streamingCluster();
    const workers = [await cluster.addWorker("w0"), await cluster.addWorker("w1"), await cluster.addWorker("w2")];
    const coordinators = [cluster.addCoordinator(), cluster.addCoordinator()];
    const services = coordinators.map(({ coordinator }) => new RunsService(coordinator));
    await cluster.settle(services[0]!.submit({ graph: "steps", runId: "r" }));
    const reading = readWithReconnects(services, () => 1 + Math.floor(random() * 4));
    cluster.sim.after(random() * 150, () => {
      workers.find(({ worker }) => worker.id === cluster.runState().owner)?.proc.kill();
      cluster.cutLinks();
    });
    cluster.sim.after(random() * 150, () => cluster.cutLinks());
    if (seed % 3 === 0) cluster.sim.after(random() * 150, () => void coordinators[1]!.coordinator.close());
    const events = await cluster.settle(reading);
    const replayed = await replayFromStore(cluster);
    expect(summarizeCommitted(events), `seed ${seed}`).toEqual(summarizeCommitted(replayed));
    expect(committed(replayed), `seed ${seed}`).toHaveLength(7);
    if (cluster.runState().attempt > 1) handoffs++;
  }
  expect(handoffs).toBeGreaterThan(seedCount / 8);
});

test("a slow client does not stall the run, and still gets every committed event", async () => {
  const words = 5_000;
  const cluster: TestCluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      for (let n = 0; n < words; n++) {
        ctx.stream(`${name} ${n}`.padEnd(8_000));
        if (n % 100 === 0) await cluster.sim.sleep(1);
      }
    }),
  );
  await cluster.addWorker("w0");
  const runs = new RunsService(cluster.addCoordinator().coordinator);
  await cluster.settle(runs.submit({ graph: "steps", runId: "r", events: kinds }));
  const events: JoinedEvent[] = [];
  const reading = (async () => {
    for await (const frame of runs.join("r", { events: kinds })) {
      if (frame.type === "end") return;
      events.push(frame);
      await cluster.sim.sleep(100);
    }
  })();
  await cluster.settle(runs.wait("r"));
  // This allows for three steps of 50 ms and brief backpressure.
  expect(cluster.sim.nowMs).toBeLessThan(5_000);
  await cluster.settle(reading, 2_000_000);
  expect(summarizeCommitted(events)).toEqual(summarizeCommitted(await replayFromStore(cluster)));
  expect(events.length).toBeLessThan(words);
  expect(events.map(({ kind }) => kind)).toContain("gap");
});

test("delivers all updates of a superstep that spans several frames, whenever the link drops", async () => {
  const tasks = 600;
  const graph = new StateGraph({ log: listChannel() }).addNode("end", () => ({ log: ["end"] }));
  for (let n = 0; n < tasks; n++) {
    graph.addNode(`n${n}`, () => ({ log: [String(n)] })).addEdge(START, `n${n}`);
    if (n === 0) graph.addEdge("n0", "end");
  }
  for (let atMs = 0; atMs < 40; atMs += 2) {
    const cluster = new TestCluster(graph.plan({ name: "steps" }));
    await cluster.addWorker("w0", { slots: 4 });
    const runs = new RunsService(cluster.addCoordinator().coordinator);
    await cluster.settle(runs.submit({ graph: "steps", runId: "r", events: kinds }));
    cluster.sim.after(atMs, () => cluster.cutLinks());
    const events: JoinedEvent[] = [];
    await cluster.settle(read(runs, events));
    expect(
      committed(events).filter(({ kind }) => kind === "updates"),
      `cut after ${atMs} ms`,
    ).toHaveLength(tasks + 1);
  }
});

describe("a client that switches coordinators with the cursor of an older release gets a retraction", () => {
  /** Reads up to the first event that matches `isLast`, and disconnects. */
  async function readTo(runs: RunsService, isLast: (event: JoinedEvent) => boolean): Promise<JoinedEvent> {
    for await (const frame of runs.join("r", { events: kinds })) {
      if (frame.type === "event" && isLast(frame)) return frame;
    }
    throw new Error("The run ended before the expected event");
  }
  const firstAfter = async (runs: RunsService, { id }: JoinedEvent) => {
    const after = id.replace(/-at-\d+-\d+/, "");
    for await (const frame of runs.join("r", { events: kinds, after })) return frame;
    return undefined;
  };

  test("for the attempt that it last saw, even if the new coordinator joined during an earlier one", async () => {
    const cluster = await streamingCluster();
    const workers = [await cluster.addWorker("w0"), await cluster.addWorker("w1")];
    const [here, there] = [0, 1].map(() => new RunsService(cluster.addCoordinator().coordinator));
    await cluster.settle(here!.submit({ graph: "steps", runId: "r" }));
    read(there!, []).catch(() => undefined);
    await cluster.settle(readTo(here!, ({ kind }) => kind === "custom"));
    workers.find(({ worker }) => worker.id === cluster.runState().owner)!.proc.kill();
    cluster.cutLinks();
    const last = await cluster.settle(readTo(here!, ({ kind, attempt }) => kind === "custom" && attempt === 2));
    expect(await cluster.settle(firstAfter(there!, last))).toMatchObject({ kind: "retract", data: { attempt: 2 } });
  });

  test("even if a parallel subgraph has committed a step since its last token", async () => {
    const inner = new StateGraph({ log: listChannel() })
      .addNode("soon", () => ({ log: ["soon"] }))
      .addEdge(START, "soon")
      .compile({ name: "inner" });
    const graph = new StateGraph({ log: listChannel() })
      .addNode("talks", async (_state, ctx) => {
        ctx.stream("a word");
        await cluster.sim.sleep(200);
      })
      .addNode("works", inner)
      .addEdge(START, "talks")
      .addEdge(START, "works");
    const cluster: TestCluster = new TestCluster(graph.plan({ name: "steps" }));
    await cluster.addWorker("w0");
    const [here, there] = [0, 1].map(() => new RunsService(cluster.addCoordinator().coordinator));
    await cluster.settle(here!.submit({ graph: "steps", runId: "r", events: kinds, settings: { subgraphs: true } }));
    const last = await cluster.settle(readTo(here!, ({ ns, seq }) => ns !== "" && seq > 0));
    expect(await cluster.settle(firstAfter(there!, last))).toMatchObject({ kind: "retract" });
  });
});
