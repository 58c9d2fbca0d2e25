import { describe, expect, it } from "vitest";
import { FaultInjector, planFaults } from "../faults.ts";
import type { WorkerProcess } from "../fleet.ts";
import { runJob } from "../job.ts";
import { seeded } from "../random.ts";
import type { Report } from "../report.ts";
import { resultLine, summary } from "../summary.ts";

describe("runJob", () => {
  it("limits concurrency, and distinguishes rejected from failed runs", async () => {
    let active = 0;
    let peak = 0;
    const ended: number[] = [];
    const startCounts: number[] = [];
    const result = await runJob({
      mails: Array.from({ length: 50 }, (_, i) => i),
      inFlight: 4,
      waitToStart: async (started) => {
        startCounts.push(started);
      },
      start: async (index) => {
        if (index === 7) throw new Error("queue full");
        peak = Math.max(peak, ++active);
        const end = new Promise((resolve) => setImmediate(resolve)).then(() => {
          active--;
          if (index === 9) throw new Error("lost");
        });
        return { end };
      },
      onEnd: (count) => ended.push(count),
    });
    expect(peak).toBe(4);
    expect(startCounts).toEqual(Array.from({ length: 50 }, (_, i) => i));
    expect(ended).toEqual(Array.from({ length: 50 }, (_, i) => i + 1));
    expect(result.accepted).toHaveLength(49);
    expect(result.accepted).not.toContain(7);
    expect([...result.failures].map(([index, error]) => [index, error.message])).toEqual([
      [7, "queue full"],
      [9, "lost"],
    ]);
  });
});

describe("planFaults", () => {
  it("kills after a third and freezes halfway", () => {
    expect(planFaults(900, 1, 1)).toEqual([
      { kind: "kill", at: 300 },
      { kind: "freeze", at: 450 },
    ]);
  });

  it("spreads many faults in order, avoiding the start and end of the job", () => {
    const plan = planFaults(6000, 100, 3);
    expect(plan).toHaveLength(103);
    expect(plan.every((fault, i) => fault.at > 0 && fault.at < 6000 && fault.at >= (plan[i - 1]?.at ?? 0))).toBe(true);
    expect(planFaults(10, 0, 0)).toEqual([]);
  });
});

describe("FaultInjector", () => {
  function createFakeFleet(count: number) {
    const log: string[] = [];
    const idle = new Set<string>();
    const blocking = new Set<string>();
    const workers = new Map<string, "up" | "frozen">();
    const worker = (name: string): WorkerProcess => ({
      name,
      pid: Number(name.slice(1)),
      address: "",
      metrics: "",
      id: "",
    });
    let created = 0;
    const add = () => workers.set(`w${++created}`, "up");
    for (let i = 0; i < count; i++) add();
    const up = () => [...workers].filter(([, state]) => state === "up").map(([name]) => worker(name));
    const target = {
      up,
      busy: () => up().filter(({ name }) => !idle.has(name)),
      blocksStore: async ({ name }: WorkerProcess) => blocking.has(name),
      kill: async (name: string) => {
        log.push(`kill ${name}`);
        workers.delete(name);
      },
      freeze: (name: string) => {
        log.push(`freeze ${name}`);
        workers.set(name, "frozen");
      },
      thaw: (name: string) => {
        log.push(`thaw ${name}`);
        workers.set(name, "up");
      },
      replace: async () => {
        await new Promise((resolve) => setImmediate(resolve));
        add();
        log.push("replace");
      },
    };
    return { log, target, idle, blocking };
  }
  const plan = [
    { kind: "kill", at: 2 },
    { kind: "freeze", at: 3 },
    { kind: "kill", at: 9 },
  ] as const;

  it("injects due faults one at a time", async () => {
    const { log, target } = createFakeFleet(3);
    const injector = new FaultInjector({
      plan,
      target,
      random: seeded(3),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
      freezeMs: 1,
    });
    injector.advance(1);
    expect(log).toEqual([]);
    injector.advance(5);
    await expect.poll(() => log.length).toBe(4);
    await injector.finish();
    expect(log.map((entry) => entry.split(" ")[0])).toEqual(["kill", "replace", "freeze", "thaw"]);
    expect(injector.done).toEqual([
      { kind: "kill", pid: Number(log[0]!.slice(6)), t: expect.any(Number) },
      { kind: "freeze", pid: Number(log[2]!.slice(8)), t: expect.any(Number), until: expect.any(Number) },
    ]);
    expect(injector.done[1]!.until! - injector.done[1]!.t).toBeGreaterThanOrEqual(1);
  });

  it("resumes a frozen worker when the job ends", async () => {
    const { log, target } = createFakeFleet(2);
    const injector = new FaultInjector({
      plan: plan.slice(1),
      target,
      random: seeded(1),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
      freezeMs: 3_600_000,
    });
    injector.advance(3);
    await expect.poll(() => log.length).toBe(1);
    await injector.finish();
    expect(log.at(-1)).toMatch(/^thaw/);
  });

  it("waits for a worker with active runs", async () => {
    const { log, target, idle } = createFakeFleet(3);
    for (const name of ["w1", "w2", "w3"]) idle.add(name);
    const injector = new FaultInjector({
      plan: plan.slice(0, 1),
      target,
      random: seeded(1),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
    });
    injector.advance(2);
    await injector.waitToStart(100);
    expect(log).toEqual([]);
    idle.delete("w2");
    await expect.poll(() => log).toEqual(["kill w2", "replace"]);
  });

  it.each([
    { finished: 4, actions: 0 },
    { finished: 5, actions: 2 },
  ])("waits for the warm-up runs to finish: %o", async ({ finished, actions }) => {
    const { log, target } = createFakeFleet(2);
    const injector = new FaultInjector({
      plan: plan.slice(0, 1),
      target,
      random: seeded(1),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 3,
    });
    injector.advance(2);
    await new Promise((resolve) => setImmediate(resolve));
    injector.advance(finished);
    // The injector looks for a victim once more before it finishes.
    await injector.finish();
    expect(log).toHaveLength(actions);
  });

  it("holds the job back while a replacement starts", async () => {
    const { log, target } = createFakeFleet(3);
    const replaced = Promise.withResolvers<void>();
    const slow = { ...target, replace: () => replaced.promise.then(target.replace) };
    const many = [2, 4, 6, 8].map((at) => ({ kind: "kill" as const, at }));
    const injector = new FaultInjector({
      plan: many,
      target: slow,
      random: seeded(1),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
    });
    injector.advance(5);
    await expect.poll(() => log).toHaveLength(1);
    await injector.waitToStart(5);
    let open = false;
    const later = injector.waitToStart(6).then(() => {
      open = true;
    });
    await new Promise((resolve) => setImmediate(resolve));
    expect(open).toBe(false);
    replaced.resolve();
    await later;
    await expect.poll(() => log).toHaveLength(4);
  });

  it("kills a frozen worker that holds the store's lock, and freezes another one", async () => {
    const { log, target, blocking } = createFakeFleet(3);
    for (const name of ["w1", "w2", "w3"]) blocking.add(name);
    const freezeOnly = [{ kind: "freeze" as const, at: 0 }];
    const injector = new FaultInjector({
      plan: freezeOnly,
      target,
      random: seeded(1),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
      freezeMs: 1,
    });
    const freeze = target.freeze;
    target.freeze = (name) => {
      freeze(name);
      if (log.length > 1) blocking.delete(name);
    };
    injector.advance(0);
    await expect.poll(() => log.at(-1)).toMatch(/^thaw/);
    expect(log.map((entry) => entry.split(" ")[0])).toEqual(["freeze", "kill", "replace", "freeze", "thaw"]);
    expect(injector.done.map(({ kind }) => kind)).toEqual(["kill", "freeze"]);
  });

  it("never kills the last worker, and rethrows a replacement's error", async () => {
    const { log, target } = createFakeFleet(1);
    const notes: string[] = [];
    const singleWorker = new FaultInjector({
      plan,
      target,
      random: seeded(1),
      note: (text) => notes.push(text),
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
    });
    singleWorker.advance(2);
    await expect.poll(() => notes).toHaveLength(1);
    await singleWorker.finish();
    expect(log).toEqual([]);
    const broken = { ...createFakeFleet(2).target, replace: () => Promise.reject(new Error("no port")) };
    const injector = new FaultInjector({
      plan,
      target: broken,
      random: seeded(1),
      note: () => {},
      leadRuns: 2,
      jitterMs: 0,
      warmRuns: 0,
    });
    injector.advance(2);
    await expect.poll(() => injector.done).toHaveLength(1);
    await expect(injector.finish()).rejects.toThrow("no port");
  });
});

describe("summary", () => {
  const report: Report = {
    accepted: 10,
    finished: 9,
    lost: 1,
    committedTwice: 2,
    finishedTasksRerun: 3,
    staleStarts: 4,
    vanished: 5,
    repeatedInFlight: 6,
    handoffs: 7,
    handoffP50Ms: 80,
    handoffP99Ms: 900,
    killHandoffs: 5,
    killP99Ms: 300,
    freezeHandoffs: 2,
    freezeP99Ms: null,
    runsPerSecond: 11,
    stepsPerSecond: 77,
    accuracy: 0.978,
    measured: 5,
  };
  const facts = {
    report,
    tickets: { calls: 12, effects: 8, keys: 8 },
    store: "sqlite",
    seconds: 60.04,
    kills: 1,
    freezes: 1,
    unfenced: true,
  };

  it("formats the report", () => {
    const text = summary(facts);
    expect(text).toContain("10 runs accepted, 9 finished, 1 lost, in 60.0 s");
    expect(text).toContain("fencing DISABLED");
    expect(text).toContain("5 runs handed off after kills (p99 300 ms)");
    expect(text).toContain("97.8% on 5 held-out emails");
  });

  it("prints the RESULT fields in a stable order", () => {
    const line = resultLine(facts);
    expect(line).toMatch(/^RESULT \{[^\n]*\}$/);
    const result = JSON.parse(line.slice("RESULT ".length));
    const leadingFields =
      "accepted, finished, lost, committedTwice, finishedTasksRerun, handoffs, handoffP50Ms, handoffP99Ms, runsPerSecond, stepsPerSecond, accuracy, store, seconds";
    expect(Object.keys(result).slice(0, 13).join(", ")).toBe(leadingFields);
    expect(result).toMatchObject({
      ...report,
      store: "sqlite",
      seconds: 60,
      ticketCalls: 12,
      tickets: 8,
      ticketEffects: 8,
    });
  });
});
