/**
 * P7, P12: injects network faults and server crashes into every saver operation. An acknowledged write must be stored.
 * An unacknowledged one must be atomic, and a retry must complete it.
 */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { isLong, sampled } from "../../support/seed.ts";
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
  ["disconnect before the response", { on: "response", after: 0, action: "cut" }],
  ["disconnect between response chunks", { on: "response", after: 1, action: "cut" }],
  ["disconnect during the response", { on: "response", after: 0, action: "tear" }],
  ["delayed request", { on: "request", after: 0, action: "delay" }],
  ["delayed response", { on: "response", after: 0, action: "delay" }],
  ["dropped request", { on: "request", after: 0, action: "silence" }],
  ["request delivered after its timeout", { on: "request", after: 0, action: "late" }],
  ["dropped response", { on: "response", after: 0, action: "silence" }],
  ["network outage before the request", { on: "request", after: 0, action: "cut", outage: true }],
  ["network outage during the request", { on: "request", after: 0, action: "tear", outage: true }],
  ["network outage before the response", { on: "response", after: 0, action: "cut", outage: true }],
];

/** For savers that have to wait out a dropped request or response. */
const shortTimeoutMs = 1_000;
/** For all other savers, which must not time out on a busy machine. */
const longTimeoutMs = 20_000;

const crashes: readonly (readonly [string, Fault["on"]])[] = [
  ["before the request", "request"],
  ["before the response", "response"],
];

/** The errors that a caller may get when an operation's outcome is unknown. */
const unknownOutcome = /"?(throws |"error":")(Unavailable|DeadlineExceeded)/;

/** Runs one operation against its own store and proxy, and compares it with the memory saver. */
class Trial {
  readonly operation: Operation;
  readonly proxy: FaultProxy;
  readonly #proxied: Saver;
  readonly #direct: Saver;
  readonly #reference: MemorySaver = new MemorySaver();
  #rounds = 0;
  armedFaults = 0;
  /** Counts the faults that fired during the operation. */
  hits = 0;
  unknownOutcomes = 0;

  private constructor(operation: Operation, proxy: FaultProxy, proxied: Saver, direct: Saver) {
    this.operation = operation;
    this.proxy = proxy;
    this.#proxied = proxied;
    this.#direct = direct;
  }

  static async open(server: FaultServer, operation: Operation): Promise<Trial> {
    const proxy = await FaultProxy.to(server.port);
    const direct = await server.open(server.port, operation.name, longTimeoutMs);
    await direct.setup();
    const proxied = await server.open(proxy.port, operation.name, shortTimeoutMs);
    const trial = new Trial(operation, proxy, proxied, direct);
    // Warms up the connection, so that faults hit the operation and not just the driver's statement preparation.
    await trial.run(undefined);
    return trial;
  }

  /** Waits for `recovered` after the operation, before it inspects the store. */
  async run(fault: Fault | undefined, recovered: Promise<void> = Promise.resolve(), onActed = () => {}): Promise<void> {
    const { operation } = this;
    // Read-only operations can reuse their threads.
    const prefix = operation.isReadOnly ? "f-" : `f${this.#rounds}-`;
    if (this.#rounds++ === 0 || !operation.isReadOnly) {
      for (const saver of [this.#direct, this.#reference]) await prepareThreads(saver, prefix, operation.on);
    }
    await untilAnswered(() => this.#proxied.identity());
    const before = await snapshotThreads(this.#reference, prefix, operation.on);
    const expected = await captureResult(operation.act(this.#reference, prefix));
    const after = await snapshotThreads(this.#reference, prefix, operation.on);
    if (fault) {
      void this.proxy.arm(fault);
      this.armedFaults += 1;
    }
    const first = await captureResult(operation.act(this.#proxied, prefix));
    if (this.proxy.wasHit) this.hits += 1;
    onActed();
    await recovered;
    this.proxy.heal();
    const isAcknowledged = !unknownOutcome.test(first);
    if (!isAcknowledged) this.unknownOutcomes += 1;
    const found = await snapshotThreads(this.#direct, prefix, operation.on);
    const validResults = [expected, ...(operation.retryResults ?? [])];
    if (isAcknowledged) {
      expect(validResults, `${operation.name}: result`).toContain(first);
      expect(found, `${operation.name}: state after the acknowledgement`).toEqual(after);
    }
    for (const [part, text] of Object.entries(found)) {
      expect([before[part], after[part]], `${operation.name}: ${part}, all or nothing`).toContain(text);
    }
    const second = await untilAnswered(() => operation.act(this.#proxied, prefix));
    // If the first call succeeded, this repeats it, so the results for an applied call are valid too.
    expect(validResults, `${operation.name}: result of the retry`).toContain(second);
    if (!operation.isReadOnly) {
      expect(
        await snapshotThreads(this.#direct, prefix, operation.on),
        `${operation.name}: state after the retry`,
      ).toEqual(after);
    }
    if (operation.verify) {
      const [actual, wanted] = [await operation.verify(this.#direct), await operation.verify(this.#reference)];
      expect(actual, `${operation.name}: result of verify()`).toEqual(wanted);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.#proxied.close(), this.#direct.close()]);
    await this.proxy[Symbol.asyncDispose]();
  }
}

/** On a busy machine, a call can exceed the short timeout without any fault. */
function untilAnswered(call: () => Promise<unknown>): Promise<string> {
  const attempt = async () => {
    const result = await captureResult(call());
    return !unknownOutcome.test(result) && result;
  };
  return until(attempt, { what: "the healthy server to answer", timeoutMs: 60_000 });
}

/** Waits for all trials even if one fails, so that none runs into the next test's fault. */
async function settleAll(work: readonly Promise<void>[]): Promise<void> {
  const results = await Promise.allSettled(work);
  for (const result of results) if (result.status === "rejected") throw result.reason;
}

describe.each(harnesses.map((entry) => [entry.name, entry] as const))("%s", (_, harness) => {
  let server: FaultServer;
  let trials: readonly Trial[] = [];
  const runsAllOutages = isLong || !harness.isExpensive;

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
    "operations survive a %s",
    async (_name, fault, index) => {
      const selected =
        fault.outage && runsAllOutages ? trials : trials.filter((_, at) => isLong || (at + index) % 3 === 2);
      await settleAll(selected.map((trial) => trial.run(fault)));
    },
    120_000,
  );

  test.each(crashes)(
    "every operation survives a server crash %s",
    async (_name, on) => {
      let held = 0;
      // A trial whose request is held may also time out and return, so the two events cannot simply be added up.
      const preparing = new Set(trials);
      const { promise: recovered, resolve: release } = Promise.withResolvers<void>();
      const running = settleAll(
        trials.map((trial) => {
          const meanwhile = () => {
            held += 1;
            preparing.delete(trial);
            return recovered;
          };
          return trial.run({ on, after: 0, action: "cut", meanwhile }, recovered, () => preparing.delete(trial));
        }),
      );
      await until(() => preparing.size === 0, { what: "every operation to be in flight", timeoutMs: 60_000 });
      expect(held).toBeGreaterThan(trials.length / 2);
      await server.crash();
      await server.restart();
      release();
      await running;
    },
    180_000,
  );

  test("most faults fired for each operation, and some left its outcome unknown", () => {
    for (const { operation, armedFaults, hits, unknownOutcomes } of trials) {
      // The identity may be cached.
      if (operation.name === "identity") continue;
      expect(hits, operation.name).toBeGreaterThan((armedFaults * 2) / 3);
      if (runsAllOutages) expect(unknownOutcomes, operation.name).toBeGreaterThan(1);
    }
    expect(trials.reduce((sum, { unknownOutcomes }) => sum + unknownOutcomes, 0)).toBeGreaterThan(trials.length / 2);
  });

  test("setup() completes an earlier setup that was interrupted at any point", async () => {
    const setupFaults = [0, 1, 2, 3, 4, 5, 6, 8, 10, 12].flatMap((after, index) =>
      sampled(["request", "response"] as const, 1, index).map((on) => ({ on, after, action: "cut" as const })),
    );
    await Promise.all(
      setupFaults.map(async (fault) => {
        const store = `setup ${fault.on} ${fault.after}`;
        await using proxy = await FaultProxy.to(server.port);
        const proxied = await server.open(proxy.port, store, longTimeoutMs);
        void proxy.arm({ ...fault, outage: true });
        const first = await captureResult(proxied.setup());
        expect(["undefined", "throws Unavailable"], store).toContain(first);
        proxy.heal();
        await proxied.setup();
        const direct = await server.open(server.port, store, longTimeoutMs);
        await direct.setup();
        expect(await direct.identity(), store).toEqual(await proxied.identity());
        await prepareThreads(proxied, "a-", ["idle"]);
        expect((await snapshotThreads(direct, "a-", ["idle"])).idle, store).toContain("idle-1");
        await Promise.all([proxied.close(), direct.close()]);
      }),
    );
  }, 120_000);
});
