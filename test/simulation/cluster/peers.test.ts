/** Tests how coordinators use consensus, in virtual time (P12 and P25 in docs/internals/protocol.md). */
import { expect, test } from "vitest";
import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { Worker } from "../../../src/cluster/worker/worker.ts";
import { Annotation, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import type { RunRequest } from "../../../src/run/runner-interface.ts";
import { encodeValue } from "../../../src/storage/checkpoint/codec/state-codec.ts";
import { generator } from "../../support/seed.ts";
import { checkAtRandomMoments } from "./check-at-random-moments.ts";
import { SimCluster, SimProcess, Simulator } from "./simulated-cluster.ts";
import { SimConsensus } from "./simulated-consensus.ts";

const addresses = ["a", "b", "c"];
/** Delays takeover by recovery sweeps past the end of a test, so that only consensus can cause a recovery. */
const longTakeoverMs = 60_000;

/** Maps each peer address, and the key `store`, to a region. */
type Regions = Readonly<Record<string, string>>;

interface Peer {
  readonly proc: SimProcess;
  readonly worker: Worker;
  readonly coordinator: CoordinatorCore;
}

class PeerCluster {
  readonly takeoverMs: number;
  readonly sim: Simulator = new Simulator(generator(7));
  readonly world: SimCluster = new SimCluster(this.sim);
  readonly group: SimConsensus = new SimConsensus(this.sim, addresses.length);
  readonly peers: Peer[] = [];
  readonly plan = new StateGraph({ ms: Annotation<number>(), done: Annotation<number>() })
    .addNode("work", async ({ ms }) => {
      await this.sim.sleep(ms);
      return { done: 1 };
    })
    .addEdge(START, "work")
    .plan({ name: "work" });

  readonly regions: Regions;

  constructor(takeoverMs: number, regions: Regions) {
    this.takeoverMs = takeoverMs;
    this.regions = regions;
    const { store: region } = regions;
    if (region !== undefined) this.world.open = () => new MemorySaver({ store: this.world.store, region });
  }

  async add(address: string): Promise<Peer> {
    const proc = new SimProcess(this.sim, address);
    const region = this.regions[address] ?? "";
    const common = { saver: this.world.saver(proc), ports: proc.ports, region };
    const worker = new Worker({
      ...common,
      graphs: [this.plan],
      name: address,
      slots: 4,
      heartbeatMs: 500,
      leaseMs: 2_000,
    });
    await worker.start();
    this.world.endpoints.set(address, { endpoint: worker.endpoint, proc });
    const coordinator = new CoordinatorCore({
      ...common,
      dialer: this.world.dialer(proc),
      workers: addresses,
      heartbeatTimeoutMs: 1_000,
      takeoverMs: this.takeoverMs,
      peer: { ownership: this.group.ownership(address, proc), workerId: worker.id },
    });
    const peer = { proc, worker, coordinator };
    this.peers.push(peer);
    void coordinator.connect();
    return peer;
  }

  kill({ proc }: Peer): void {
    proc.kill();
    for (const link of this.world.links) if (link.coordinator === proc || link.worker === proc) link.cut();
  }

  request(runId: string, ms = 10): RunRequest {
    const { name, version } = this.plan;
    return {
      runId,
      threadId: `t-${runId}`,
      graph: { name, version },
      kind: "input",
      input: encodeValue({ ms }),
      events: [],
    };
  }

  /** Accesses the store directly, without simulated latency. */
  get saver(): MemorySaver {
    return new MemorySaver({ store: this.world.store });
  }
}

/** Runs `act` against three peers, and fails unless it finishes within `seconds` of virtual time. */
async function withPeers(
  act: (cluster: PeerCluster, a: Peer, b: Peer, c: Peer) => Promise<void>,
  seconds = 20,
  takeoverMs = longTakeoverMs,
  regions: Regions = {},
): Promise<void> {
  const cluster = new PeerCluster(takeoverMs, regions);
  checkAtRandomMoments(cluster.world, () => [cluster.plan], 7, { meanPauseMs: 300, region: regions.store ?? "" });
  const settled = { over: false, thrown: undefined as unknown };
  const acting = (async () => {
    const [a, b, c] = await Promise.all(addresses.map((address) => cluster.add(address)));
    await cluster.sim.sleep(1_500);
    await act(cluster, a!, b!, c!);
  })();
  acting.then(
    () => {
      settled.over = true;
    },
    (thrown: unknown) => {
      Object.assign(settled, { over: true, thrown });
    },
  );
  const ended = await cluster.sim.run(() => settled.over, seconds * 1_000);
  if (settled.thrown) throw settled.thrown;
  expect(ended, `finished within ${seconds} virtual seconds`).toBe(true);
  expect(cluster.sim.problems).toEqual([]);
}

test("admits and assigns a run in one consensus round, and only admits a run that must queue", () =>
  withPeers(async (cluster, a) => {
    const first = await a.coordinator.start(cluster.request("r1", 2_000));
    expect(cluster.group.log).toEqual(["assign r1 1"]);
    const second = await a.coordinator.start({ ...cluster.request("r2"), threadId: "t-r1" });
    expect(cluster.group.log).toEqual(["assign r1 1", "admit r2"]);
    for (const { end } of [first, second]) expect(await end).toMatchObject({ status: "succeeded" });
    await cluster.sim.sleep(1_000);
    expect(cluster.group.runIds).toEqual([]);
  }));

test("without a quorum, rejects new runs, finishes active runs and holds queued runs until the quorum returns", () =>
  withPeers(async (cluster, a, b, c) => {
    const active = await a.coordinator.start(cluster.request("r1", 3_000));
    const { owner } = (await cluster.saver.getRun("r1"))!.state;
    // Only the peer that executes the run survives.
    const survivor = owner === b.worker.id ? b : owner === c.worker.id ? c : a;
    const queued = await survivor.coordinator.start({ ...cluster.request("r2"), threadId: "t-r1" });
    for (const peer of [a, b, c]) if (peer !== survivor) cluster.kill(peer);
    const rejected = survivor.coordinator.start(cluster.request("r3"));
    await expect(rejected).rejects.toMatchObject({ code: "Unavailable", retryAfterMs: expect.any(Number) });
    expect(await cluster.saver.getRun("r3")).toBeUndefined();
    const { proposals } = cluster.group;
    await cluster.sim.sleep(6_000);
    expect(cluster.group.proposals, "no proposals are made without a quorum").toBe(proposals);
    expect(await cluster.saver.getRun("r1")).toMatchObject({ state: { status: "succeeded", attempt: 1 } });
    expect(await cluster.saver.getRun("r2")).toMatchObject({ state: { status: "queued" } });

    await cluster.add(addresses.find((address) => address !== survivor.proc.name)!);
    expect(await queued.end).toMatchObject({ status: "succeeded" });
    await cluster.sim.sleep(1_000);
    const retried = await survivor.coordinator.start(cluster.request("r3"));
    expect(await retried.end).toMatchObject({ status: "succeeded" });
    active.end.catch(() => undefined);
  }));

test("P25: claims with the agreed epoch, and keeps epochs increasing when a new group uses an existing store", () =>
  withPeers(async (cluster, a) => {
    const run = async (runId: string) => {
      const { end } = await a.coordinator.start({ ...cluster.request(runId), threadId: "t" });
      expect(await end).toMatchObject({ status: "succeeded" });
      return cluster.world.store.threads.get("t")!.epoch;
    };
    cluster.group.epoch = 700;
    expect(await run("r1")).toBe(701);
    cluster.group.epoch = 0;
    expect(await run("r2")).toBe(702);
  }));

test("adopts a dead peer's runs immediately, reattaching those on live workers and handing off the rest", () =>
  withPeers(async (cluster, a) => {
    const runIds = Array.from({ length: 15 }, (_, n) => `r${n}`);
    for (const runId of runIds) {
      const { end } = await a.coordinator.start(cluster.request(runId, 4_000));
      end.catch(() => undefined);
    }
    await cluster.sim.sleep(100);
    const records = () => Promise.all(runIds.map(async (runId) => (await cluster.saver.getRun(runId))!));
    const before = await records();
    expect(before.filter(({ state }) => state.status === "running")).toHaveLength(12);
    cluster.kill(a);
    await cluster.sim.sleep(3_000);
    for (const { spec, state } of await records()) {
      expect(state.coordinator, spec.runId).not.toBe(a.coordinator.id);
    }
    await cluster.sim.sleep(12_000);
    for (const [n, { spec, state }] of (await records()).entries()) {
      const { status, owner } = before[n]!.state;
      const wasReattached = status === "running" && owner !== a.worker.id;
      expect(state, spec.runId).toMatchObject({ status: "succeeded", attempt: wasReattached ? 1 : 2 });
    }
  }, 30));

test("hands off a departing peer's runs immediately", () =>
  withPeers(async (cluster, a) => {
    const { end } = await a.coordinator.start(cluster.request("r1", 2_000));
    end.catch(() => undefined);
    const later = await a.coordinator.start({ ...cluster.request("r2"), threadId: "t-r1" });
    later.end.catch(() => undefined);
    await a.worker.drain(0);
    await a.coordinator.close();
    cluster.kill(a);
    await cluster.sim.sleep(6_000);
    for (const runId of ["r1", "r2"]) {
      expect(await cluster.saver.getRun(runId), runId).toMatchObject({ state: { status: "succeeded" } });
    }
  }));

test("skips to the next attempt if another coordinator owns the current one", () =>
  withPeers(async (cluster, a) => {
    cluster.group.claim({ runId: "r1", attempt: 1, workerId: "w", coordinatorId: "other" });
    const { end } = await a.coordinator.start(cluster.request("r1"));
    expect(await end).toMatchObject({ status: "succeeded", attempt: 2 });
    expect(cluster.world.store.threads.get("t-r1")!.epoch).toBe(cluster.group.epoch);
  }));

test("executes a run that was stored by a peer that has not yet noticed it is partitioned", () =>
  withPeers(
    async (cluster, a, b) => {
      cluster.group.partitioned.set("a", false);
      // By then the other peers have declared it dead, and have seen that it still reaches the store.
      await cluster.sim.sleep(5_000);
      await expect(a.coordinator.start(cluster.request("r1"))).rejects.toMatchObject({ code: "Unavailable" });
      cluster.group.partitioned.set("a", true);
      // The client retries on another peer.
      const { end } = await b.coordinator.start(cluster.request("r1"));
      expect(await end).toMatchObject({ status: "succeeded" });
    },
    30,
    6_000,
  ));

test("reports results to a partitioned peer's callers after other peers take over their runs", () =>
  withPeers(
    async (cluster, a) => {
      const ids = Array.from({ length: 20 }, (_, n) => `r${n}`);
      const runs = await Promise.all(ids.map((runId) => a.coordinator.start(cluster.request(runId, 2_000))));
      expect(a.coordinator.queueDepth).toBeGreaterThan(0);
      cluster.group.partitioned.set("a", true);
      const ends = await Promise.all(runs.map(({ end }) => end));
      expect(ends.every(({ status }) => status === "succeeded")).toBe(true);
    },
    60,
    6_000,
  ));

test("moves a dead peer's region-restricted runs to allowed peers, regardless of the consensus assignment", () =>
  withPeers(
    async (cluster, a, b, c) => {
      const runIds = Array.from({ length: 15 }, (_, n) => `r${n}`);
      for (const runId of runIds) {
        const context = { residency: { regions: ["eu-west-1"] } };
        const { end } = await a.coordinator.start({ ...cluster.request(runId, 4_000), context });
        end.catch(() => undefined);
      }
      await cluster.sim.sleep(100);
      cluster.kill(a);
      await cluster.sim.sleep(30_000);
      for (const runId of runIds) {
        const { state } = (await cluster.saver.getRun(runId))!;
        expect(state, runId).toMatchObject({ status: "succeeded", owner: b.worker.id });
        expect(state.coordinator, runId).not.toBe(c.coordinator.id);
      }
    },
    60,
    3_000,
    { store: "eu-west-1", a: "eu-west-1", b: "eu-west-1", c: "us-east-1" },
  ));
