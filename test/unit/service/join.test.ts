/** Tests clients that disconnect from a run and rejoin it on the same or another coordinator, in virtual time. */
import { describe, expect, test } from "vitest";
import type { NodeContext } from "../../../src/graph/nodes/node-context.ts";
import { START, StateGraph } from "../../../src/mod.ts";
import type { JoinedEvent, JoinOptions } from "../../../src/run/runs-api.ts";
import { RunsService } from "../../../src/service/runs-service.ts";
import { generator } from "../../support/seed.ts";
import { collectEvents, listChannel, stepsGraph, TestCluster } from "../cluster/test-cluster.ts";

const kinds = ["updates", "values", "custom"] as const;

/** Creates a cluster whose three steps each stream two tokens. */
async function stageOf(): Promise<TestCluster> {
  const stage: TestCluster = new TestCluster(
    stepsGraph(async (name: string, ctx: NodeContext) => {
      for (const word of ["a", "b"]) {
        ctx.stream(`${name} ${word}`);
        await stage.sim.sleep(20);
      }
    }),
  );
  return stage;
}

/** Reads up to `maxFrames` frames and disconnects. Returns true if the run has ended. */
async function read(
  runs: RunsService,
  events: JoinedEvent[],
  most = Number.POSITIVE_INFINITY,
  options: JoinOptions = {},
): Promise<boolean> {
  const after = events.at(-1)?.id;
  let left = most;
  for await (const frame of runs.join("r", { events: kinds, ...(after ? { after } : {}), ...options })) {
    if (frame.type === "end") return true;
    events.push(frame);
    if (--left === 0) break;
  }
  return false;
}

/** Reads a run to its end, reconnecting to the next service after each error and after every `maxFrames` frames. */
async function persist(services: readonly RunsService[], most: () => number): Promise<JoinedEvent[]> {
  const events: JoinedEvent[] = [];
  for (let turn = 0; ; turn++) {
    try {
      if (await read(services[turn % services.length]!, events, most())) return events;
    } catch (thrown) {
      expect(thrown).toMatchObject({ code: "Unavailable" });
    }
  }
}

/** Returns the run's events as a new coordinator replays them from the store. */
async function wholeOf(stage: TestCluster): Promise<JoinedEvent[]> {
  const events: JoinedEvent[] = [];
  await stage.do(read(new RunsService(stage.lead().coordinator), events));
  return events;
}

const committed = (events: readonly JoinedEvent[]) => events.filter(({ seq }) => seq > 0);
const told = (events: readonly JoinedEvent[]) =>
  committed(events).map(({ id, kind, node, data }) => ({ id: id.replace(/@.*/, ""), kind, node, data }));

/** Returns the tokens that were followed by a commit and not retracted. */
function words(events: readonly JoinedEvent[]): unknown[] {
  let open: unknown[] = [];
  const sure: unknown[] = [];
  for (const { kind, seq, data } of events) {
    if (kind === "retract") open = [];
    else if (seq === 0) open.push(data);
    else sure.push(...open.splice(0));
  }
  return sure;
}

describe("a client that disconnects repeatedly", () => {
  const all = ["one a", "one b", "two a", "two b", "three a", "three b"];

  test.each([1, 2, 3, 5])(
    "misses nothing on the same coordinator (%i events per connection)",
    async (most) => {
      const stage = await stageOf();
      await stage.worker("w0");
      const runs = new RunsService(stage.lead().coordinator);
      await stage.do(runs.submit({ graph: "steps", runId: "r", events: kinds }));
      const events = await stage.do(persist([runs], () => most));
      const whole = await wholeOf(stage);
      expect(told(events)).toEqual(told(whole));
      expect(committed(events)).toHaveLength(7);
      expect(events.filter(({ kind }) => kind === "retract")).toEqual([]);
      expect(words(events)).toEqual(all);
    },
  );

  test.each([1, 2, 3, 5])("gets each committed event once across two coordinators (%i events per connection)", async (most) => {
    const stage = await stageOf();
    await stage.worker("w0");
    const services = [0, 1].map(() => new RunsService(stage.lead().coordinator));
    await stage.do(services[0]!.submit({ graph: "steps", runId: "r" }));
    const events = await stage.do(persist(services, () => most));
    const whole = await wholeOf(stage);
    expect(told(events)).toEqual(told(whole));
  });
});

test.each([false, true])(
  "a client that joins at any time misses no committed event (other subscribers: %s)",
  async (others) => {
    for (let atMs = 0; atMs < 150; atMs += 2) {
      const stage = await stageOf();
      // With a slow link, supersteps are committed before the worker learns of the subscriber.
      stage.world.linkMs = 40;
      await stage.worker("w0");
      const { coordinator } = stage.lead();
      const runs = new RunsService(coordinator);
      await stage.do(runs.submit({ graph: "steps", runId: "r" }));
      if (others) collectEvents(await stage.do(coordinator.join("r", kinds)));
      await stage.do(stage.sim.sleep(atMs));
      const events: JoinedEvent[] = [];
      await stage.do(read(runs, events));
      expect(told(events), `after ${atMs} ms`).toEqual(told(await wholeOf(stage)));
    }
  },
);

test("delivers each committed event once across coordinators while workers are killed and links drop", async () => {
  let handoffs = 0;
  for (let seed = 1; seed <= 80; seed++) {
    const random = generator(seed);
    const stage = await stageOf();
    const workers = [await stage.worker("w0"), await stage.worker("w1"), await stage.worker("w2")];
    const leads = [stage.lead(), stage.lead()];
    const services = leads.map(({ coordinator }) => new RunsService(coordinator));
    await stage.do(services[0]!.submit({ graph: "steps", runId: "r" }));
    const reading = persist(services, () => 1 + Math.floor(random() * 4));
    stage.sim.after(random() * 150, () => {
      workers.find(({ worker }) => worker.id === stage.record().owner)?.proc.kill();
      stage.cut();
    });
    stage.sim.after(random() * 150, () => stage.cut());
    if (seed % 3 === 0) stage.sim.after(random() * 150, () => void leads[1]!.coordinator.close());
    const events = await stage.do(reading);
    const whole = await wholeOf(stage);
    expect(told(events), `seed ${seed}`).toEqual(told(whole));
    expect(committed(whole), `seed ${seed}`).toHaveLength(7);
    if (stage.record().attempt > 1) handoffs++;
  }
  expect(handoffs).toBeGreaterThan(10);
});

test("a slow client does not stall the run, and still gets every committed event", async () => {
  const words = 5_000;
  const stage: TestCluster = new TestCluster(
    stepsGraph(async (name, ctx) => {
      for (let n = 0; n < words; n++) {
        ctx.stream(`${name} ${n}`.padEnd(8_000));
        if (n % 100 === 0) await stage.sim.sleep(1);
      }
    }),
  );
  await stage.worker("w0");
  const runs = new RunsService(stage.lead().coordinator);
  await stage.do(runs.submit({ graph: "steps", runId: "r", events: kinds }));
  const events: JoinedEvent[] = [];
  const reading = (async () => {
    for await (const frame of runs.join("r", { events: kinds })) {
      if (frame.type === "end") return;
      events.push(frame);
      await stage.sim.sleep(100);
    }
  })();
  await stage.do(runs.wait("r"));
  // This allows for three steps of 50 ms and brief backpressure.
  expect(stage.sim.nowMs).toBeLessThan(5_000);
  await stage.do(reading, 2_000_000);
  expect(told(events)).toEqual(told(await wholeOf(stage)));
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
    const stage = new TestCluster(graph.plan({ name: "steps" }));
    await stage.worker("w0", { slots: 4 });
    const runs = new RunsService(stage.lead().coordinator);
    await stage.do(runs.submit({ graph: "steps", runId: "r", events: kinds }));
    stage.sim.after(atMs, () => stage.cut());
    const events: JoinedEvent[] = [];
    await stage.do(read(runs, events));
    expect(
      committed(events).filter(({ kind }) => kind === "updates"),
      `cut after ${atMs} ms`,
    ).toHaveLength(tasks + 1);
  }
});

describe("a client that switches coordinators during a superstep gets a retraction", () => {
  /** Reads up to the first event that matches `isLast`, and disconnects. */
  async function readTo(runs: RunsService, isLast: (event: JoinedEvent) => boolean): Promise<JoinedEvent> {
    for await (const frame of runs.join("r", { events: kinds })) {
      if (frame.type === "event" && isLast(frame)) return frame;
    }
    throw new Error("The run ended before the expected event");
  }
  const firstAfter = async (runs: RunsService, { id: after }: JoinedEvent) => {
    for await (const frame of runs.join("r", { events: kinds, after })) return frame;
    return undefined;
  };

  test("for the attempt that it last saw, even if the new coordinator joined during an earlier one", async () => {
    const stage = await stageOf();
    const workers = [await stage.worker("w0"), await stage.worker("w1")];
    const [here, there] = [0, 1].map(() => new RunsService(stage.lead().coordinator));
    await stage.do(here!.submit({ graph: "steps", runId: "r" }));
    read(there!, []).catch(() => undefined);
    await stage.do(readTo(here!, ({ kind }) => kind === "custom"));
    workers.find(({ worker }) => worker.id === stage.record().owner)!.proc.kill();
    stage.cut();
    const last = await stage.do(readTo(here!, ({ kind, attempt }) => kind === "custom" && attempt === 2));
    expect(await stage.do(firstAfter(there!, last))).toMatchObject({ kind: "retract", data: { attempt: 2 } });
  });

  test("even if a parallel subgraph has committed a step since its last token", async () => {
    const inner = new StateGraph({ log: listChannel() })
      .addNode("soon", () => ({ log: ["soon"] }))
      .addEdge(START, "soon")
      .compile({ name: "inner" });
    const graph = new StateGraph({ log: listChannel() })
      .addNode("talks", async (_state, ctx) => {
        ctx.stream("a word");
        await stage.sim.sleep(200);
      })
      .addNode("works", inner)
      .addEdge(START, "talks")
      .addEdge(START, "works");
    const stage: TestCluster = new TestCluster(graph.plan({ name: "steps" }));
    await stage.worker("w0");
    const [here, there] = [0, 1].map(() => new RunsService(stage.lead().coordinator));
    await stage.do(here!.submit({ graph: "steps", runId: "r", events: kinds, settings: { subgraphs: true } }));
    const last = await stage.do(readTo(here!, ({ ns, seq }) => ns !== "" && seq > 0));
    expect(await stage.do(firstAfter(there!, last))).toMatchObject({ kind: "retract" });
  });
});
