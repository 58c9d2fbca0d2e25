/** Simulates rate limits that processes with skewed clocks share through a store. */
import { expect, test, vi } from "vitest";
import { LimitRegistry } from "../../../../../src/engine/policy/rate-limit/limit-registry.ts";
import type { Documents, LimitPorts } from "../../../../../src/engine/policy/rate-limit/shared-limit.ts";
import { AgentmaticError, MemorySaver } from "../../../../../src/mod.ts";
import { sleep, systemPorts } from "../../../../../src/ports.ts";
import { SimCluster, SimProcess, Simulator } from "../../../../simulation/cluster/simulated-cluster.ts";
import { invalidField } from "../../../../support/error-matchers.ts";
import { rateLimitExcess } from "../../../../support/measure/rate-limit-excess.ts";
import { replayable } from "../../../../support/seed.ts";

interface Member {
  readonly proc: SimProcess;
  readonly limits: LimitRegistry;
  readonly documents: Documents;
  readonly ports: LimitPorts;
}

/** Adds a process with a random clock offset. */
function addProcess(cluster: SimCluster, name: string): Member {
  const proc = new SimProcess(cluster.sim, name);
  const offsetMs = cluster.sim.between(-1e7, 1e7);
  const clock = { monotonicMs: () => cluster.sim.nowMs + offsetMs, wallMs: () => cluster.sim.nowMs - offsetMs };
  return { proc, limits: new LimitRegistry(), documents: cluster.saver(proc), ports: { ...proc.ports, clock } };
}

const neverAborted = new AbortController().signal;

const cases = [
  { perMinute: 600, burst: 60 },
  { perMinute: 6_000, burst: 600 },
  { perMinute: 60, burst: 6 },
  { perMinute: 20, burst: 1 },
];

test.each(cases)(
  "uses most of a limit of $perMinute per minute and never exceeds it as processes join, pause and crash",
  async (rate) => {
    await replayable(async (random) => {
      const sim = new Simulator(random);
      const cluster = new SimCluster(sim);
      // A tenth of the store's responses are delayed or lost.
      cluster.faultRate = 0.1;
      let writes = 0;
      cluster.onCall = (_proc, key) => {
        if (key === "putDocument") writes++;
      };
      const timesMs: number[] = [];
      const policy = { name: "model", requests: rate, maxWaitMs: 3_600_000 };
      const call = async ({ proc, limits, documents, ports }: Member): Promise<void> => {
        while (proc.alive) {
          await limits.take(policy, documents, ports, { signal: neverAborted });
          if (proc.alive) timesMs.push(sim.nowMs);
          await proc.whenRunning();
          if (sim.chance(0.05)) await sim.sleep(sim.between(0, 20_000));
        }
      };
      const members: Member[] = [];
      const enter = () => {
        const member = addProcess(cluster, `p${members.length}`);
        members.push(member);
        for (let i = 0; i < 30; i++) void call(member);
      };
      for (let i = 0; i < 4; i++) enter();
      const endMs = 300_000;
      for (let atMs = 5_000; atMs < endMs; atMs += sim.between(1_000, 12_000)) {
        sim.after(atMs, () => {
          const alive = members.filter(({ proc }) => proc.alive);
          const { proc } = sim.pick(alive);
          if (sim.chance(0.5)) {
            proc.pause();
            sim.after(sim.between(10, 8_000), () => proc.resume());
            return;
          }
          proc.kill();
          enter();
        });
      }
      await sim.run(() => false, endMs);
      expect(sim.problems).toEqual([]);
      expect(rateLimitExcess(timesMs, rate.perMinute, rate.burst)).toBeLessThanOrEqual(1e-6);
      const share = timesMs.length / ((rate.perMinute * endMs) / 60_000);
      const perSecond = writes / (endMs / 1_000);
      console.log(
        `${rate.perMinute} per minute: ${(share * 100).toFixed(0)}% granted, ${perSecond.toFixed(1)} writes per second`,
      );
      expect(share).toBeGreaterThan(0.6);
      // The limit allows for four processes and their conflicting writes.
      expect(perSecond).toBeLessThan(10);
    });
  },
);

const smallBursts = [300, 600].flatMap((perMinute) =>
  [1, 10].flatMap((burst) => [1, 3].map((processes) => ({ perMinute, burst, processes }))),
);

test.each(smallBursts)(
  "grants $processes processes 90% of $perMinute per minute with a burst of $burst",
  ({ processes, ...rate }) =>
    replayable(async (random) => {
      const sim = new Simulator(random);
      const cluster = new SimCluster(sim);
      const policy = { name: "model", requests: rate };
      const timesMs: number[] = [];
      const call = async ({ limits, documents, ports }: Member): Promise<void> => {
        for (;;) {
          await limits.take(policy, documents, ports, { signal: neverAborted });
          timesMs.push(sim.nowMs);
        }
      };
      for (let index = 0; index < processes; index++) {
        const member = addProcess(cluster, `p${index}`);
        for (let i = 0; i < 40; i++) void call(member);
      }
      await sim.run(() => false, 60_000);
      expect(timesMs.length / rate.perMinute).toBeGreaterThan(0.9);
      // The smallest burst is half a second of the rate.
      const burst = Math.max(rate.burst, rate.perMinute / 120);
      expect(rateLimitExcess(timesMs, rate.perMinute, burst)).toBeLessThanOrEqual(1e-6);
    }),
);

test.each([
  { perMinute: 5, burst: 5 },
  { perMinute: 50, burst: 4 },
])("with maxWaitMs: 0, admits a whole burst of $burst, and never more than $perMinute a minute besides", (rate) =>
  replayable(async (random) => {
    const sim = new Simulator(random);
    const cluster = new SimCluster(sim);
    const members = [addProcess(cluster, "a"), addProcess(cluster, "b")];
    const policy = { name: "model", requests: rate, maxWaitMs: 0 };
    const timesMs: number[] = [];
    const call = ({ limits, documents, ports }: Member) =>
      void limits.take(policy, documents, ports, { signal: neverAborted }).then(
        () => timesMs.push(sim.nowMs),
        () => undefined,
      );
    for (let index = 0; index <= rate.burst; index++) sim.after(index * 10, () => call(members[index % 2]!));
    await sim.run(() => false, 1_000);
    expect(timesMs).toHaveLength(rate.burst);
    for (let atMs = 0; atMs < 240_000; atMs += sim.chance(0.02) ? 60_000 : sim.between(0, 500))
      sim.after(atMs, () => call(sim.pick(members)));
    await sim.run(() => false, 250_000);
    expect(rateLimitExcess(timesMs, rate.perMinute, rate.burst)).toBeLessThanOrEqual(1e-6);
  }),
);

test("names maxWaitMs when its default rejects a call, and the timeout when that comes first", async () => {
  const { sim, world } = setUp();
  const { limits, documents, ports } = addProcess(world, "p");
  const policy = { name: "crm", requests: { perMinute: 1 } };
  const messages: string[] = [];
  const deadlines = [...Array<undefined>(5), undefined, ports.clock.monotonicMs() + 1_000];
  for (const deadlineMs of deadlines)
    limits
      .take(policy, documents, ports, { signal: neverAborted, deadlineMs })
      .catch(({ message }) => messages.push(message));
  await sim.run(() => false, 2_000);
  expect(messages).toContainEqual(expect.stringContaining("maxWaitMs (300000 ms by default)"));
  expect(messages.at(-1)).toContain("run's timeout");
});

/** Sets up a simulation without faults. */
function setUp(): {
  sim: Simulator;
  world: SimCluster;
  acquire: (member: Member, overrides?: object) => Promise<number>;
} {
  const sim = new Simulator(() => 0.5);
  const cluster = new SimCluster(sim);
  const policy = { name: "crm", requests: { perMinute: 60, burst: 6 } };
  const acquire = async ({ limits, documents, ports }: Member, overrides = {}) => {
    await limits.take(policy, documents, ports, { signal: neverAborted, ...overrides });
    return sim.nowMs;
  };
  return { sim, world: cluster, acquire };
}

test("does not spend a delayed reservation on top of what other processes took meanwhile", async () => {
  const { sim, world: cluster, acquire } = setUp();
  const [slow, other] = [addProcess(cluster, "slow"), addProcess(cluster, "other")];
  const timesMs: number[] = [];
  const count = (granted: Promise<number>) => void granted.then((atMs) => timesMs.push(atMs));
  cluster.onCall = (proc, key) => {
    // The process pauses after writing its reservation, before it sees the response.
    if (proc !== slow.proc || key !== "putDocument") return;
    sim.after(1, () => proc.pause());
    cluster.onCall = () => {};
  };
  for (let i = 0; i < 4; i++) count(acquire(slow));
  // The other process sees that reservation, and the bucket refills before the slow one resumes.
  sim.after(1_000, () => count(acquire(other)));
  sim.after(8_000, () => {
    slow.proc.resume();
    for (let i = 0; i < 5; i++) count(acquire(other));
  });
  await sim.run(() => timesMs.length === 10, 60_000);
  expect(timesMs.length).toBe(10);
  expect(rateLimitExcess(timesMs, 60, 6)).toBeLessThanOrEqual(1e-6);
});

test("rejects a call immediately with retryAfterMs if it cannot be admitted before its deadline", async () => {
  const { sim, world: cluster, acquire } = setUp();
  const member = addProcess(cluster, "p");
  const nowMs = () => member.ports.clock.monotonicMs();
  let done = 0;
  for (let i = 0; i < 20; i++) void acquire(member).then(() => done++);
  await sim.run(() => done === 5, 10_000);
  const started = sim.nowMs;
  let rejection: unknown;
  acquire(member, { deadlineMs: nowMs() + 5_000 }).catch((thrown: unknown) => {
    rejection = thrown;
  });
  const abort = new AbortController();
  let aborted: unknown;
  acquire(member, { signal: abort.signal }).catch((thrown: unknown) => {
    aborted = thrown;
  });
  abort.abort(new Error("enough"));
  await sim.run(() => rejection !== undefined && aborted !== undefined, 10_000);
  expect(aborted).toEqual(new Error("enough"));
  expect(sim.nowMs - started).toBeLessThan(1_000);
  expect(rejection).toMatchObject({ code: "ResourceExhausted", details: { limit: "crm" } });
  const { retryAfterMs } = rejection as { retryAfterMs: number };
  expect(retryAfterMs).toBeGreaterThan(10_000);
  expect(retryAfterMs).toBeLessThan(20_000);
  await sim.run(() => done === 20, 60_000);
  expect(done).toBe(20);
});

test("charges actual token usage to later calls, across processes", async () => {
  const sim = new Simulator(() => 0.5);
  const cluster = new SimCluster(sim);
  const policy = { name: "gpt", tokens: { perMinute: 60_000 } };
  const members = [addProcess(cluster, "a"), addProcess(cluster, "b")];
  let used = 0;
  const work = async ({ limits, documents, ports }: Member, tokens: number) => {
    for (;;) {
      const permit = await limits.take(policy, documents, ports, { signal: neverAborted });
      await sim.sleep(500);
      permit.used(tokens);
      used += tokens;
    }
  };
  for (const member of members) for (const tokens of [300, 4_000, 9_000]) void work(member, tokens);
  await sim.run(() => false, 600_000);
  const share = used / 600_000;
  expect(share).toBeGreaterThan(0.85);
  expect(share).toBeLessThan(1.05);
});

test("rejects conflicting and invalid limit definitions", async () => {
  const { world: cluster } = setUp();
  const { limits, documents, ports } = addProcess(cluster, "p");
  const acquire = (policy: object) => limits.take(policy as never, documents, ports, { signal: neverAborted });
  const first = acquire({ name: "x", requests: { perMinute: 5 } });
  await expect(acquire({ name: "x", requests: { perMinute: 6 } })).rejects.toMatchObject({
    code: "FailedPrecondition",
  });
  await expect(acquire({ name: "y" })).rejects.toThrow(invalidField("limit", "requests", "tokens"));
  await expect(acquire({ name: "y", requests: { perMinute: 0 } })).rejects.toThrow(
    invalidField("limit.requests.perMinute"),
  );
  await cluster.sim.run(() => false, 100);
  await first;
});

test("does not spin on an unreachable store when only token usage is left to record", async () => {
  const store = new MemorySaver();
  const policy = { name: "model", tokens: { perMinute: 1_000_000 } };
  const pass = await new LimitRegistry().take(policy, store, systemPorts, { signal: neverAborted });
  let writes = 0;
  vi.spyOn(store, "putDocument").mockImplementation(async () => {
    // The permanent error ends a busy loop, which would otherwise hang the test.
    throw new AgentmaticError(++writes < 100 ? "Unavailable" : "DataLoss", "The store is down");
  });
  await sleep(systemPorts.timers, 0);
  pass.used(50_000);
  await sleep(systemPorts.timers, 0);
  expect(writes).toBe(1);
});
