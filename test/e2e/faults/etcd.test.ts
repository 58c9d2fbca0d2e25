/**
 * P12, P25: etcd ownership under connection faults, server crashes, expired leases and compaction. Acknowledged writes
 * must survive, and no epoch may have two owners.
 */
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { KeyLayout } from "../../../adapters/etcd/key-layout.ts";
import { type EtcdOptions, openEtcdOwnership } from "../../../adapters/etcd/mod.ts";
import { type OwnedRun, runFromEntry } from "../../../adapters/etcd/value-codec.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import type { Ownership } from "../../../src/run/peer-ownership-interface.ts";
import { type EtcdCluster, type EtcdServer, startEtcd } from "../../support/etcd/etcd.ts";
import { start } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";
import { isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { type Fault, FaultProxy } from "./fault-proxy.ts";

const testTimeoutMs = 120_000;
/** Long enough that no lease expires or is renewed during a fault. */
const longLeaseMs = 60_000;

const frozenLeaseMs = 2_000;

const workloadRuns = isLong ? 3_000 : 600;
/** A server is killed each time this many runs are done. */
const killThresholds = isLong ? [500, 1_500] : [100];

/**
 * A clock that runs at 20 times the speed during `fastForward`, which shortens the client's ten-second retry deadline.
 * At other times it keeps the normal speed, because a healthy server on a busy machine could miss the shorter deadline.
 */
function createAdjustableClock() {
  const { clock } = systemPorts;
  let [baseMs, sinceMs, speed] = [0, 0, 1];
  const monotonicMs = () => baseMs + (clock.monotonicMs() - sinceMs) * speed;
  const setSpeed = (next: number) => {
    [baseMs, sinceMs, speed] = [monotonicMs(), clock.monotonicMs(), next];
  };
  const ports: Ports = { ...systemPorts, clock: { ...clock, monotonicMs } };
  const fastForward = <T>(work: Promise<T>): Promise<T> => {
    setSpeed(20);
    return work.finally(() => setSpeed(1));
  };
  return { ports, fastForward };
}

let clusters = 0;

interface Peer extends AsyncDisposable {
  readonly ownership: Ownership;
  readonly coordinatorId: string;
  readonly taken: string[];
  readonly departed: string[];
}

async function joinPeer(
  endpoints: readonly string[],
  cluster: string,
  peer: string,
  options: Partial<EtcdOptions> = {},
): Promise<Peer> {
  const ownership = openEtcdOwnership({ endpoints, cluster, peer, leaseMs: longLeaseMs, ...options });
  const [taken, departed]: [string[], string[]] = [[], []];
  const coordinatorId = `coordinator-${peer}`;
  await ownership.enter(
    { coordinatorId, workerId: `worker-${peer}` },
    { take: (runIds) => taken.push(...runIds), departed: (process) => departed.push(process.coordinatorId) },
  );
  return { ownership, coordinatorId, taken, departed, [Symbol.asyncDispose]: () => ownership[Symbol.asyncDispose]() };
}

/** Reads the runs directly from etcd, bypassing the client under test. */
async function readRuns(server: EtcdServer, cluster: string): Promise<ReadonlyMap<string, OwnedRun>> {
  const keys = new KeyLayout(cluster, "");
  const { kvs = [] } = (await server.post("kv/range", {
    key: btoa(keys.runs.from),
    range_end: btoa(keys.runs.to),
  })) as {
    kvs?: { key: string; value: string; mod_revision: string }[];
  };
  return new Map(
    kvs.map(({ key, value, mod_revision }) => {
      const entry = { key: atob(key), value: atob(value), revision: Number(mod_revision), lease: 0n };
      return [keys.runOf(entry.key), runFromEntry(entry)];
    }),
  );
}

/** Admits and assigns runs through several peers, with retries, and finishes every third run. */
class Workload {
  readonly peers: readonly Peer[];
  /** The run and worker pairs that each epoch was granted to. */
  readonly #owners: Map<number, Set<string>> = new Map();
  readonly #expected: Set<string> = new Set();
  done = 0;

  constructor(peers: readonly Peer[]) {
    this.peers = peers;
  }

  async run(count: number): Promise<void> {
    let next = 0;
    const runWorker = async () => {
      while (next < count) await this.#processRun(next++);
    };
    await Promise.all(Array.from({ length: 30 }, runWorker));
  }

  async #processRun(index: number): Promise<void> {
    const runId = `run-${index}`;
    const peer = this.peers[index % this.peers.length]!;
    await retryWhileUnavailable(() => peer.ownership.admit(runId));
    // Two peers propose concurrently, and only one may win.
    const proposals = this.peers.slice(0, 2).map(async ({ ownership, coordinatorId }) => {
      const proposal = { runId, attempt: 1, workerId: `worker-of-${coordinatorId}`, coordinatorId };
      const { epoch, workerId } = await retryWhileUnavailable(() => ownership.assign(proposal));
      const owners = this.#owners.get(epoch) ?? new Set();
      this.#owners.set(epoch, owners.add(`${runId} ${workerId}`));
    });
    await Promise.all(proposals);
    if (index % 3 === 0) peer.ownership.finish(runId);
    else this.#expected.add(runId);
    this.done++;
  }

  async check(server: EtcdServer, cluster: string): Promise<void> {
    expect([...this.#owners.values()].filter(({ size }) => size !== 1)).toEqual([]);
    const found = async () => [...(await readRuns(server, cluster)).keys()];
    const isSettled = async () => (await found()).length <= this.#expected.size;
    await until(isSettled, { what: "finished runs to be deleted", timeoutMs: 30_000 });
    expect((await found()).sort()).toEqual([...this.#expected].sort());
  }
}

async function retryWhileUnavailable<T>(call: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await call();
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Unavailable")) throw thrown;
    }
  }
}

const faults: readonly (readonly [string, Fault])[] = [
  ["a disconnect before the request", { on: "request", after: 0, action: "cut" }],
  ["a disconnect during the request", { on: "request", after: 0, action: "tear" }],
  ["a disconnect before the response", { on: "response", after: 0, action: "cut" }],
  ["a disconnect during the response", { on: "response", after: 0, action: "tear" }],
  ["a dropped request", { on: "request", after: 0, action: "silence" }],
  ["a request delivered after its timeout", { on: "request", after: 0, action: "late" }],
  ["a dropped response", { on: "response", after: 0, action: "silence" }],
];

describe("one server", () => {
  let etcd: EtcdCluster;
  let server: EtcdServer;

  beforeAll(async () => {
    etcd = await startEtcd();
    server = etcd.servers[0]!;
  }, testTimeoutMs);
  afterAll(() => etcd?.[Symbol.asyncDispose]());

  test.concurrent.each(faults)(
    "every call survives %s",
    async (_, fault) => {
      const cluster = `cut-${clusters++}`;
      await using proxy = await FaultProxy.to(server.port);
      const endpoint = `http://127.0.0.1:${proxy.port}`;
      const withFault = async <T>(call: () => Promise<T>): Promise<T> => {
        const wasHit = proxy.arm(fault);
        const result = await call();
        await wasHit;
        proxy.heal();
        return result;
      };
      await using peer = await withFault(() => joinPeer([endpoint], cluster, "a"));
      const { ownership, coordinatorId } = peer;
      const proposal = (attempt: number) => ({ runId: "run", attempt, workerId: `worker-${attempt}`, coordinatorId });
      await withFault(() => ownership.admit("run"));
      expect([...(await readRuns(server, cluster)).keys()]).toEqual(["run"]);
      const first = await withFault(() => ownership.assign(proposal(1)));
      const second = await withFault(() => ownership.assign(proposal(2)));
      expect([first, second]).toMatchObject([proposal(1), proposal(2)]);
      expect(second.epoch).toBeGreaterThan(first.epoch);
      const found = (await readRuns(server, cluster)).get("run");
      expect(found?.assigned).toEqual({ attempt: 2, workerId: "worker-2", epoch: second.epoch });
      await expect(withFault(() => ownership.assign(proposal(1)))).rejects.toMatchObject({ code: "StaleAttempt" });
      proxy.heal();
      await withFault(async () => ownership.finish("run"));
      await until(async () => (await readRuns(server, cluster)).size === 0, { what: "the run to be deleted" });
      await ownership.admit("left");
      await using other = await joinPeer([server.url], cluster, "b");
      await withFault(() => ownership.leave());
      await until(() => other.taken.length > 0, { what: "the other peer to take over the run" });
      expect([other.departed, other.taken]).toEqual([[coordinatorId], ["left"]]);
    },
    testTimeoutMs,
  );

  test.concurrent.each([1, 2, 3, 4, 5])(
    "completes a takeover after a long outage that starts at response chunk %i",
    async (after) => {
      const cluster = `taking-${after}`;
      await using proxy = await FaultProxy.to(server.port);
      const { ports, fastForward } = createAdjustableClock();
      await using peer = await joinPeer([`http://127.0.0.1:${proxy.port}`], cluster, "a", { ports });
      await using leaving = await joinPeer([server.url], cluster, "b");
      const runIds = ["1", "2", "3"];
      await Promise.all(runIds.map((runId) => leaving.ownership.admit(runId)));
      // The peer is notified of the departure, reads the runs and takes them over. One of these responses is lost.
      const wasHit = proxy.arm({ on: "response", after, action: "cut", outage: true });
      await leaving.ownership.leave();
      await Promise.race([wasHit, until(() => peer.taken.length > 0, { what: "the runs to be taken" })]);
      if (proxy.wasHit)
        await expect(fastForward(peer.ownership.admit("late"))).rejects.toMatchObject({ code: "Unavailable" });
      proxy.heal();
      await until(() => peer.taken.length > 0, { what: "the takeover notification" });
      expect(peer.taken.sort()).toEqual(runIds);
    },
  );

  test(
    "keeps all assignments when the server is killed under load",
    async () => {
      const cluster = "restart";
      const peers = await Promise.all(["a", "b", "c"].map((peer) => joinPeer([server.url], cluster, peer)));
      const load = new Workload(peers);
      const running = load.run(workloadRuns);
      for (const threshold of killThresholds) {
        await until(() => load.done > threshold, { what: "the workload to make progress", timeoutMs: 60_000 });
        await server.kill();
        await server.start();
      }
      await running;
      await load.check(server, cluster);
      for (const peer of peers) await peer[Symbol.asyncDispose]();
    },
    testTimeoutMs,
  );

  test(
    "catches up when history is compacted while a peer is disconnected",
    async () => {
      const cluster = "compacted";
      await using proxy = await FaultProxy.to(server.port);
      await using peer = await joinPeer([`http://127.0.0.1:${proxy.port}`], cluster, "a");
      const leaving = await joinPeer([server.url], cluster, "b");
      await leaving.ownership.admit("run");
      void proxy.arm({ on: "request", after: 0, action: "cut", outage: true });
      const admitted = peer.ownership.admit("own");
      await until(() => proxy.wasHit, { what: "the peer to be disconnected" });
      await leaving.ownership.leave();
      await leaving[Symbol.asyncDispose]();
      const { header } = (await server.post("kv/put", { key: btoa("x"), value: "" })) as {
        header: { revision: string };
      };
      await server.post("kv/compaction", { revision: header.revision, physical: true });
      proxy.heal();
      await admitted;
      await until(() => peer.taken.length > 0, { what: "the peer to catch up" });
      expect([peer.departed, peer.taken]).toEqual([["coordinator-b"], ["run"]]);
    },
    testTimeoutMs,
  );

  test.concurrent.each(runtimes().map((runtime) => [runtime.name, runtime] as const))(
    "a %s process that is frozen beyond its lease loses its runs and rejoins",
    async (name, { command }) => {
      const cluster = `frozen-${name}`;
      const program = join(import.meta.dirname, "etcd-child.ts");
      const { cmd, args } = command([program, server.url, cluster, "b", String(frozenLeaseMs)]);
      await using child = await start(cmd, args);
      await child.line(/^admitted b-3$/, { timeoutMs: 30_000 });
      await using peer = await joinPeer([server.url], cluster, "a");
      child.signal("SIGSTOP");
      await until(() => peer.taken.length > 3, { what: "its runs to be taken", timeoutMs: 30_000 });
      expect(peer.departed).toEqual(["coordinator-b"]);
      const from = child.lineCount;
      child.signal("SIGCONT");
      await child.line(/^gone coordinator-b$/, { from, timeoutMs: 30_000 });
      // The first admission may have been stored before the freeze, and so taken over.
      await child.line(/^admitted /, { from: child.lineCount, timeoutMs: 30_000 });
      const next = await child.line(/^admitted (b-\d+)$/, { from: child.lineCount, timeoutMs: 30_000 });
      const runs = await readRuns(server, cluster);
      expect(runs.get(next[1]!)?.by.coordinatorId).toBe("coordinator-b");
      for (const runId of peer.taken) expect(runs.get(runId)?.by.coordinatorId).toBe("coordinator-a");
    },
    testTimeoutMs,
  );
});

test(
  "a peer reports an etcd outage, rejects admissions during it and recovers",
  async () => {
    await using etcd = await startEtcd();
    const [server] = etcd.servers as [EtcdServer];
    const { ports, fastForward } = createAdjustableClock();
    await using peer = await joinPeer([server.url], "away", "a", { leaseMs: 3_000, ports });
    const { ownership } = peer;
    const problems: (string | undefined)[] = [];
    ownership.onChange(() => problems.push(ownership.problem));
    await server.kill();
    // The peer must detect the outage without a call to trigger it.
    await until(() => ownership.problem, { what: "the peer to notice" });
    await expect(fastForward(ownership.admit("run"))).rejects.toMatchObject({ code: "Unavailable" });
    await server.start();
    await until(() => ownership.problem === undefined, { what: "the peer to recover" });
    await ownership.admit("run");
    expect(problems[0]).toMatch(/ECONNREFUSED|closed|reset|hang up/);
    expect(problems.at(-1)).toBeUndefined();
    // Leaving during an outage must not block shutdown, even with the normal retry deadline.
    await using normalPeer = await joinPeer([server.url], "away", "b");
    await server.kill();
    await normalPeer.ownership.leave();
  },
  testTimeoutMs,
);

test(
  "peers rejoin and see each other after etcd loses its data",
  async () => {
    await using etcd = await startEtcd();
    const [server] = etcd.servers as [EtcdServer];
    await using a = await joinPeer([server.url], "lost", "a");
    for (let count = 0; count < 100; count++) await a.ownership.admit(`old-${count}`);
    // This peer's last seen revision will be far ahead of the wiped server's.
    await using b = await joinPeer([server.url], "lost", "b");
    await server.wipe();
    await server.start();
    const own = Array.from({ length: 20 }, (_, index) => `own-${index}`);
    // Sequential admissions outlast the scan for orphaned runs that the restart triggers.
    for (const runId of own) await a.ownership.admit(runId);
    await b.ownership.admit("new");
    await b.ownership.leave();
    await until(() => a.taken.includes("new"), { what: "the new run to be taken over", timeoutMs: 30_000 });
    expect([...(await readRuns(server, "lost")).keys()].sort()).toEqual(["new", ...own].sort());
  },
  testTimeoutMs,
);

describe("three servers", () => {
  test(
    "keeps all assignments when the leader is killed under load",
    async () => {
      await using etcd = await startEtcd(3);
      const cluster = "leader";
      const peers = await Promise.all(["a", "b", "c"].map((peer) => joinPeer(etcd.endpoints, cluster, peer)));
      const load = new Workload(peers);
      const running = load.run(workloadRuns);
      for (const threshold of killThresholds) {
        await until(() => load.done > threshold, { what: "the workload to make progress", timeoutMs: 60_000 });
        const leader = await etcd.leader();
        await leader.kill();
        await until(() => load.done > threshold + (isLong ? 200 : 100), {
          what: "progress under a new leader",
          timeoutMs: 60_000,
        });
        await leader.start();
        await leader.ready();
      }
      await running;
      await load.check(etcd.servers[0]!, cluster);
      for (const peer of peers) await peer[Symbol.asyncDispose]();
    },
    testTimeoutMs,
  );
});
