import { describe, expect, test } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { langgraphFeed } from "../../../../src/run/store/langgraph-thread-ids.ts";
import { refreshed, ThreadExpiry } from "../../../../src/storage/savers.ts";
import { admitRun } from "../../../../src/testing/conformance/fixtures.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { invalidField } from "../../../support/error-matchers.ts";

const dayMs = 86_400_000;

function setUp() {
  const ports = virtualPorts();
  const { clock } = ports;
  const saver = new MemorySaver();
  const graph = new StateGraph({ greeting: Annotation<string>() })
    .addNode("say", () => ({ greeting: "hello" }))
    .addEdge(START, "say")
    .compile({ name: "talk", checkpointer: saver, ports });
  return { ports, clock, saver, graph };
}

describe("ThreadExpiry", () => {
  test("periodically deletes threads that were unused for ttlMs, until it is stopped", async () => {
    const { ports, clock, saver, graph } = setUp();
    const expiry = new ThreadExpiry(saver, { ttlMs: 10 * dayMs, everyMs: dayMs, ports });
    await graph.invoke({}, { threadId: "old" });
    expiry.start();
    expiry.start();
    await clock.advance(5 * dayMs);
    await graph.invoke({}, { threadId: "young" });
    await clock.advance(5 * dayMs);
    expect(await saver.threads({ limit: 10 })).toEqual(["old", "young"]);
    await clock.advance(dayMs);
    expect(await saver.threads({ limit: 10 })).toEqual(["young"]);
    await graph.invoke({}, { threadId: "young" });
    await clock.advance(9 * dayMs);
    expect(await saver.threads({ limit: 10 })).toEqual(["young"]);
    expiry.stop();
    await clock.advance(90 * dayMs);
    expect(await saver.threads({ limit: 10 })).toEqual(["young"]);
    expect(clock.pending).toBe(0);
    expect(await expiry.sweep()).toBe(1);
    expect(await saver.threads({ limit: 10 })).toEqual([]);
  });

  test("keeps a single timer when it is restarted during a sweep", async () => {
    const { ports, clock, saver } = setUp();
    const firstSweep = Promise.withResolvers<readonly string[]>();
    let sweeps = 0;
    const slow = Object.assign(saver, { expire: () => (sweeps++ === 0 ? firstSweep.promise : Promise.resolve([])) });
    const expiry = new ThreadExpiry(slow, { ttlMs: dayMs, everyMs: dayMs, ports });
    expiry.start();
    await clock.advance(dayMs);
    expiry.stop();
    expiry.start();
    firstSweep.resolve([]);
    await clock.advance(3 * dayMs);
    expect(sweeps).toBe(4);
    expiry.stop();
    expect(clock.pending).toBe(0);
  });

  test("deletes more than one page of threads, and retries after a store outage", async () => {
    const { ports, clock, saver, graph } = setUp();
    for (let index = 0; index < 250; index++) await graph.invoke({}, { threadId: `t-${index}` });
    let isDown = true;
    const flaky = new Proxy(saver, {
      get: (target, name) => {
        if (name === "expire" && isDown) return () => Promise.reject(new Error("away"));
        const value: unknown = Reflect.get(target, name, target);
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
    const expiry = new ThreadExpiry(flaky, { ttlMs: dayMs, ports });
    expiry.start();
    await clock.advance(2 * dayMs);
    expect(await saver.threads({ limit: 1 })).toHaveLength(1);
    isDown = false;
    await clock.advance(dayMs / 10);
    expect(await saver.threads({ limit: 1 })).toEqual([]);
    expiry.stop();
  });

  test("counts reads through refreshed() as use, and throttles the resulting writes", async () => {
    const { ports, clock, saver, graph } = setUp();
    let touches = 0;
    const counting = new Proxy(saver, {
      get: (target, name) => {
        if (name === "touch") touches++;
        const value: unknown = Reflect.get(target, name, target);
        return typeof value === "function" ? value.bind(target) : value;
      },
    });
    const reading = refreshed(counting, { ports });
    await graph.invoke({}, { threadId: "read" });
    await graph.invoke({}, { threadId: "unread" });
    await clock.advance(5 * dayMs);
    for (let index = 0; index < 10; index++) await reading.get("read", "");
    await reading.get("unknown", "");
    expect(touches).toBe(1);
    await clock.advance(60_000);
    await reading.get("read", "");
    expect(touches).toBe(2);
    await clock.advance(6 * dayMs);
    expect(await new ThreadExpiry(reading, { ttlMs: 10 * dayMs, ports }).sweep()).toBe(1);
    expect(await saver.threads({ limit: 10 })).toEqual(["read"]);
  });

  test("keeps a thread that is being read, even with a short ttlMs", async () => {
    const { ports, clock, saver, graph } = setUp();
    const reading = refreshed(saver, { ports });
    const expiry = new ThreadExpiry(reading, { ttlMs: 30_000, ports });
    await graph.invoke({}, { threadId: "read" });
    for (let seconds = 0; seconds < 120; seconds += 5) {
      await reading.get("read", "");
      await clock.advance(5_000);
      expect(await expiry.sweep()).toBe(0);
    }
    await clock.advance(30_000);
    expect(await expiry.sweep()).toBe(1);
  });

  test("rejects invalid durations", () => {
    const { saver } = setUp();
    for (const ttlMs of [0, -1, Number.NaN])
      expect(() => new ThreadExpiry(saver, { ttlMs })).toThrow(invalidField("ttlMs"));
    expect(() => refreshed(saver, { everyMs: 0 })).toThrow(invalidField("everyMs"));
  });
});

describe("a companion LangGraph thread does not expire", () => {
  async function setUpExpired() {
    const { ports, clock, saver } = setUp();
    const graph = new StateGraph({ [langgraphFeed]: Annotation<number>() })
      .addNode("n", () => ({}))
      .addEdge(START, "n")
      .compile({ checkpointer: saver, ports });
    for (const threadId of ["t", "lg/t", "u", "lg/u"]) await graph.invoke({ [langgraphFeed]: 1 }, { threadId });
    await clock.advance(2 * dayMs);
    const sweepAndList = async () => {
      await new ThreadExpiry(saver, { ttlMs: dayMs, ports }).sweep();
      return await saver.threads({ limit: 10 });
    };
    return { ports, saver, sweepAndList };
  }

  test("while its main thread has a queued run", async () => {
    const { saver, sweepAndList } = await setUpExpired();
    await admitRun(saver, { threadId: "t" });
    await admitRun(saver, { threadId: "too long to have a companion".padEnd(256, ".") });
    expect(await sweepAndList()).toEqual(["lg/t", "t"]);
  });

  test("when a read refreshes its main thread", async () => {
    const { ports, saver, sweepAndList } = await setUpExpired();
    await refreshed(saver, { ports }).get("t", "");
    expect(await sweepAndList()).toEqual(["lg/t", "t"]);
  });
});
