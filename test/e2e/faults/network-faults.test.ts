/**
 * P7, P12: injects network faults and server crashes into every saver operation. An acknowledged write must be stored.
 * An unacknowledged one must be atomic, and a retry must complete it.
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { MemorySaver } from "../../../src/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/checkpoint/saver.ts";
import { givenSeed, isLong } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { type Fault, FaultProxy } from "./fault-proxy.ts";
import type { FaultHarness, FaultServer } from "./harness.ts";
import { harness as postgres } from "./postgres-harness.ts";
import { harness as redis, valkey } from "./redis-harness.ts";
import { minio, harness as s3 } from "./s3-harness.ts";
import { captureResult, type Operation, operations, prepareThreads, snapshotThreads } from "./saver-operations.ts";

/** Only `npm run test:long` adds the alternative servers. */
const harnesses: readonly FaultHarness[] = [postgres, redis, s3, ...(isLong ? [valkey, minio] : [])];

const faults: readonly (readonly [string, Fault])[] = [
  ["disconnect before the request", { on: "request", after: 0, action: "cut" }],
  ["disconnect between request chunks", { on: "request", after: 1, action: "cut" }],
  ["disconnect during the request", { on: "request", after: 0, action: "tear" }],
  ["disconnect before the response", { on: "answer", after: 0, action: "cut" }],
  ["disconnect between response chunks", { on: "answer", after: 1, action: "cut" }],
  ["disconnect during the response", { on: "answer", after: 0, action: "tear" }],
  ["delayed request", { on: "request", after: 0, action: "delay" }],
  ["delayed response", { on: "answer", after: 0, action: "delay" }],
  ["dropped request", { on: "request", after: 0, action: "silence" }],
  ["request delivered after its timeout", { on: "request", after: 0, action: "late" }],
  ["dropped response", { on: "answer", after: 0, action: "silence" }],
  ["network outage before the request", { on: "request", after: 0, action: "cut", away: true }],
  ["network outage during the request", { on: "request", after: 0, action: "tear", away: true }],
  ["network outage before the response", { on: "answer", after: 0, action: "cut", away: true }],
];

/** Selects which third of the operation and fault pairs an expensive harness runs. */
const seed = givenSeed() ?? (isLong ? Math.floor(Math.random() * 2 ** 31) : 1);

const crashes: readonly (readonly [string, Fault["on"]])[] = [
  ["before the request", "request"],
  ["before the response", "answer"],
];

/** The errors that a caller may get when an operation's outcome is unknown. */
const inDoubt = /"?(throws |"error":")(Unavailable|DeadlineExceeded)/;

/** Runs one operation against its own store and proxy, and compares it with the memory saver. */
class Trial {
  readonly operation: Operation;
  readonly relay: FaultProxy;
  readonly #far: Saver;
  readonly #near: Saver;
  readonly #twin: MemorySaver = new MemorySaver();
  #rounds = 0;
  /** Counts the faults that fired during the operation. */
  hits = 0;
  doubts = 0;

  private constructor(operation: Operation, relay: FaultProxy, far: Saver, near: Saver) {
    this.operation = operation;
    this.relay = relay;
    this.#far = far;
    this.#near = near;
  }

  static async open(server: FaultServer, operation: Operation): Promise<Trial> {
    const relay = await FaultProxy.to(server.port);
    const near = await server.open(server.port, operation.name);
    await near.setup();
    const far = await server.open(relay.port, operation.name);
    const trial = new Trial(operation, relay, far, near);
    // Warms up the connection, so that faults hit the operation and not just the driver's statement preparation.
    await trial.run(undefined);
    return trial;
  }

  /** Waits for `recovered` after the operation, before it inspects the store. */
  async run(fault: Fault | undefined, quiet: Promise<void> = Promise.resolve(), acted = () => {}): Promise<void> {
    const { operation } = this;
    // Read-only operations can reuse their threads.
    const prefix = operation.reads ? "f-" : `f${this.#rounds}-`;
    if (this.#rounds++ === 0 || !operation.reads) {
      for (const saver of [this.#near, this.#twin]) await prepareThreads(saver, prefix, operation.on);
    }
    await this.#far.identity();
    const before = await snapshotThreads(this.#twin, prefix, operation.on);
    const expected = await captureResult(operation.act(this.#twin, prefix));
    const after = await snapshotThreads(this.#twin, prefix, operation.on);
    if (fault) void this.relay.arm(fault);
    const first = await captureResult(operation.act(this.#far, prefix));
    if (this.relay.wasHit) this.hits += 1;
    acted();
    await quiet;
    this.relay.heal();
    const told = !inDoubt.test(first);
    if (!told) this.doubts += 1;
    const found = await snapshotThreads(this.#near, prefix, operation.on);
    const right = [expected, ...(operation.done ?? [])];
    if (told) {
      expect(right, `${operation.name}: result`).toContain(first);
      expect(found, `${operation.name}: state after the acknowledgement`).toEqual(after);
    }
    for (const [part, text] of Object.entries(found)) {
      expect([before[part], after[part]], `${operation.name}: ${part}, all or nothing`).toContain(text);
    }
    const second = await captureResult(operation.act(this.#far, prefix));
    // If the first call succeeded, this repeats it, so the results for an applied call are valid too.
    expect(right, `${operation.name}: result of the retry`).toContain(second);
    if (!operation.reads) {
      expect(await snapshotThreads(this.#near, prefix, operation.on), `${operation.name}: state after the retry`).toEqual(after);
    }
    if (operation.verify) {
      const [mine, theirs] = [await operation.verify(this.#near), await operation.verify(this.#twin)];
      expect(mine, `${operation.name}: result of verify()`).toEqual(theirs);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.#far.close(), this.#near.close()]);
    await this.relay[Symbol.asyncDispose]();
  }
}

/** Waits for all trials even if one fails, so that none runs into the next test's fault. */
async function all(work: readonly Promise<void>[]): Promise<void> {
  const ends = await Promise.allSettled(work);
  for (const end of ends) if (end.status === "rejected") throw end.reason;
}

describe.each(harnesses.map((one) => [one.name, one] as const))("%s", (_, harness) => {
  let server: FaultServer;
  let trials: readonly Trial[] = [];
  const isWhole = isLong || !harness.isExpensive;
  const taken = (fault: number) => trials.filter((_, index) => isWhole || (index + fault + seed) % 3 === 0);
  if (!isWhole) console.info(`${harness.name}: sampling a third of the faults with AGENTMATIC_TEST_SEED=${seed}`);

  beforeAll(async () => {
    server = await harness.start();
    const opened: Trial[] = [];
    trials = opened;
    for (const operation of operations) opened.push(await Trial.open(server, operation));
  }, 120_000);

  afterAll(async () => {
    for (const trial of trials) await trial[Symbol.asyncDispose]();
    await server?.[Symbol.asyncDispose]();
  });

  test.each(faults.map(([name, fault], index) => [name, fault, index] as const))(
    `${isWhole ? "every" : "every third"} operation survives a %s`,
    async (_name, fault, index) => {
      await all(taken(index).map((trial) => trial.run(fault)));
    },
    120_000,
  );

  test.each(crashes)(
    "every operation survives a server crash %s",
    async (_name, on) => {
      let held = 0;
      let over = 0;
      let release: () => void = () => {};
      const quiet = new Promise<void>((resolve) => {
        release = resolve;
      });
      const meanwhile = () => {
        held += 1;
        return quiet;
      };
      const fault: Fault = { on, after: 0, action: "cut", meanwhile };
      const running = all(trials.map((trial) => trial.run(fault, quiet, () => (over += 1))));
      await until(() => held + over >= trials.length, { what: "every operation to be in flight", timeoutMs: 20_000 });
      expect(held).toBeGreaterThan(trials.length / 2);
      await server.crash();
      await server.restart();
      release();
      await running;
    },
    60_000,
  );

  test("most faults fired for each operation, and some left its outcome unknown", () => {
    for (const { operation, hits, doubts } of trials) {
      // The identity may be cached.
      if (operation.name === "identity") continue;
      expect(hits, operation.name).toBeGreaterThan((faults.length / (isWhole ? 1 : 2) + crashes.length) / 2);
      if (isWhole) expect(doubts, operation.name).toBeGreaterThan(1);
    }
    expect(trials.reduce((sum, { doubts }) => sum + doubts, 0)).toBeGreaterThan(trials.length / 2);
  });

  test("setup() completes an earlier setup that was interrupted at any point", async () => {
    const places = [0, 1, 2, 3, 4, 5, 6, 8, 10, 12].flatMap((after) =>
      (["request", "answer"] as const).map((on) => ({ on, after, action: "cut" as const })),
    );
    await Promise.all(
      places.map(async (fault) => {
        const store = `setup ${fault.on} ${fault.after}`;
        await using relay = await FaultProxy.to(server.port);
        const far = await server.open(relay.port, store);
        void relay.arm({ ...fault, away: true });
        const first = await captureResult(far.setup());
        expect(["undefined", "throws Unavailable"], store).toContain(first);
        relay.heal();
        await far.setup();
        const near = await server.open(server.port, store);
        await near.setup();
        expect(await near.identity(), store).toEqual(await far.identity());
        await prepareThreads(far, "a-", ["idle"]);
        expect((await snapshotThreads(near, "a-", ["idle"])).idle, store).toContain("idle-1");
        await Promise.all([far.close(), near.close()]);
      }),
    );
  }, 120_000);
});
