import { describe, expect, it } from "vitest";
import { AgentmaticError } from "../../../src/errors.ts";
import { AsyncQueue } from "../../../src/run/events/async-queue.ts";

async function all<T>(channel: AsyncQueue<T>): Promise<T[]> {
  const values: T[] = [];
  for await (const value of channel) values.push(value);
  return values;
}

/** Returns a promise's state once pending microtasks have run. */
async function settled(promise: Promise<unknown>): Promise<"pending" | "resolved" | "rejected"> {
  let state: "pending" | "resolved" | "rejected" = "pending";
  promise.then(
    () => (state = "resolved"),
    () => (state = "rejected"),
  );
  await new Promise((resolve) => setTimeout(resolve));
  return state;
}

describe("AsyncQueue", () => {
  it("yields buffered values in order after it is closed", async () => {
    const channel = new AsyncQueue<number>(3);
    expect([1, 2, 3].map((n) => channel.push(n))).toEqual([true, true, true]);
    channel.close();
    expect(await all(channel)).toEqual([1, 2, 3]);
  });

  it("rejects a push when full, and accepts one after a read", async () => {
    const channel = new AsyncQueue<number>(1);
    const reader = channel[Symbol.asyncIterator]();
    expect(channel.push(1)).toBe(true);
    expect(channel.push(2)).toBe(false);
    expect(channel.size).toBe(1);
    expect(await reader.next()).toEqual({ done: false, value: 1 });
    expect(channel.push(2)).toBe(true);
  });

  it("bypasses the buffer for a waiting reader", async () => {
    const channel = new AsyncQueue<number>(1);
    const reader = channel[Symbol.asyncIterator]();
    const first = reader.next();
    expect(channel.push(1)).toBe(true);
    expect(channel.push(2)).toBe(true);
    expect(await first).toEqual({ done: false, value: 1 });
  });

  it("blocks a sender at capacity and preserves order", async () => {
    const channel = new AsyncQueue<number>(2);
    let largest = 0;
    const sending = (async () => {
      for (let n = 0; n < 1_000; n++) {
        await channel.send(n);
        largest = Math.max(largest, channel.size);
      }
      channel.close();
    })();
    expect(await all(channel)).toEqual(Array.from({ length: 1_000 }, (_, n) => n));
    await sending;
    expect(largest).toBeLessThanOrEqual(2);
  });

  it("does not let a push overtake a waiting send", async () => {
    const channel = new AsyncQueue<number>(1);
    channel.push(1);
    const waiting = channel.send(2);
    const reader = channel[Symbol.asyncIterator]();
    expect((await reader.next()).value).toBe(1);
    await waiting;
    expect(channel.push(3)).toBe(false);
    expect((await reader.next()).value).toBe(2);
  });

  it("resolves ready() only when there is room", async () => {
    const channel = new AsyncQueue<number>(1);
    expect(await channel.ready()).toBe(true);
    channel.push(1);
    const ready = channel.ready();
    expect(await settled(ready)).toBe("pending");
    await channel[Symbol.asyncIterator]().next();
    expect(await ready).toBe(true);
  });

  it("wakes all waiters when it closes", async () => {
    const channel = new AsyncQueue<number>(1);
    channel.push(1);
    const ready = channel.ready();
    const sending = channel.send(2);
    channel.close();
    expect(await ready).toBe(false);
    await expect(sending).rejects.toMatchObject({ code: "Cancelled" });
    expect(channel.push(3)).toBe(false);
    await expect(channel.send(3)).rejects.toMatchObject({ code: "Cancelled" });
    expect(await channel.ready()).toBe(false);
    expect(await all(channel)).toEqual([1]);
  });

  it("throws the close error after buffered values, or immediately for a waiting reader", async () => {
    const broken = new AgentmaticError("Unavailable", "the stream broke");
    const channel = new AsyncQueue<number>(2);
    channel.push(1);
    channel.close(broken);
    channel.close();
    const reader = channel[Symbol.asyncIterator]();
    expect((await reader.next()).value).toBe(1);
    await expect(reader.next()).rejects.toBe(broken);
    await expect(channel.send(2)).rejects.toBe(broken);

    const other = new AsyncQueue<number>(1);
    const waiting = other[Symbol.asyncIterator]().next();
    other.close(broken);
    await expect(waiting).rejects.toBe(broken);
  });

  it("closes and drops buffered values when the reader stops", async () => {
    const channel = new AsyncQueue<number>(2);
    channel.push(1);
    channel.push(2);
    // The single read below makes room for the first send, but not for the second.
const admitted = channel.send(3);
const cancelled = expect(channel.send(4)).rejects.toMatchObject({ code: "Cancelled" });
    for await (const value of channel) {
      expect(value).toBe(1);
      break;
    }
    await Promise.all([admitted, cancelled]);
    expect(channel.closed).toBe(true);
    expect(channel.size).toBe(0);
  });

  it("rejects a second reader and an invalid capacity", () => {
    const channel = new AsyncQueue<number>(1);
    channel[Symbol.asyncIterator]();
    expect(() => channel[Symbol.asyncIterator]()).toThrow(expect.objectContaining({ code: "Internal" }));
    for (const capacity of [0, -1, 1.5, Number.NaN]) expect(() => new AsyncQueue(capacity)).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field: "capacity" } }));
  });
});
