import { describe, expect, it } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { AsyncQueue } from "../../../../src/run/events/async-queue.ts";

async function readAll<T>(queue: AsyncQueue<T>): Promise<T[]> {
  const values: T[] = [];
  for await (const value of queue) values.push(value);
  return values;
}

/** Returns a promise's state once pending microtasks have run. */
async function promiseState(promise: Promise<unknown>): Promise<"pending" | "resolved" | "rejected"> {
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
    const queue = new AsyncQueue<number>(3);
    expect([1, 2, 3].map((n) => queue.push(n))).toEqual([true, true, true]);
    queue.close();
    expect(await readAll(queue)).toEqual([1, 2, 3]);
  });

  it("rejects a push when full, and accepts one after a read", async () => {
    const queue = new AsyncQueue<number>(1);
    const reader = queue[Symbol.asyncIterator]();
    expect(queue.push(1)).toBe(true);
    expect(queue.push(2)).toBe(false);
    expect(queue.size).toBe(1);
    expect(await reader.next()).toEqual({ done: false, value: 1 });
    expect(queue.push(2)).toBe(true);
  });

  it("bypasses the buffer for a waiting reader", async () => {
    const queue = new AsyncQueue<number>(1);
    const reader = queue[Symbol.asyncIterator]();
    const first = reader.next();
    expect(queue.push(1)).toBe(true);
    expect(queue.push(2)).toBe(true);
    expect(await first).toEqual({ done: false, value: 1 });
  });

  it("blocks a sender at capacity and preserves order", async () => {
    const queue = new AsyncQueue<number>(2);
    let largest = 0;
    const sending = (async () => {
      for (let n = 0; n < 1_000; n++) {
        await queue.send(n);
        largest = Math.max(largest, queue.size);
      }
      queue.close();
    })();
    expect(await readAll(queue)).toEqual(Array.from({ length: 1_000 }, (_, n) => n));
    await sending;
    expect(largest).toBeLessThanOrEqual(2);
  });

  it("does not let a push overtake a waiting send", async () => {
    const queue = new AsyncQueue<number>(1);
    queue.push(1);
    const waiting = queue.send(2);
    const reader = queue[Symbol.asyncIterator]();
    expect((await reader.next()).value).toBe(1);
    await waiting;
    expect(queue.push(3)).toBe(false);
    expect((await reader.next()).value).toBe(2);
  });

  it("resolves ready() only when there is room", async () => {
    const queue = new AsyncQueue<number>(1);
    expect(await queue.ready()).toBe(true);
    queue.push(1);
    const ready = queue.ready();
    expect(await promiseState(ready)).toBe("pending");
    await queue[Symbol.asyncIterator]().next();
    expect(await ready).toBe(true);
  });

  it("wakes all waiters when it closes", async () => {
    const queue = new AsyncQueue<number>(1);
    queue.push(1);
    const ready = queue.ready();
    const sending = queue.send(2);
    queue.close();
    expect(await ready).toBe(false);
    await expect(sending).rejects.toMatchObject({ code: "Cancelled" });
    expect(queue.push(3)).toBe(false);
    await expect(queue.send(3)).rejects.toMatchObject({ code: "Cancelled" });
    expect(await queue.ready()).toBe(false);
    expect(await readAll(queue)).toEqual([1]);
  });

  it("throws the close error after buffered values, or immediately for a waiting reader", async () => {
    const broken = new AgentmaticError("Unavailable", "the stream broke");
    const queue = new AsyncQueue<number>(2);
    queue.push(1);
    queue.close(broken);
    queue.close();
    const reader = queue[Symbol.asyncIterator]();
    expect((await reader.next()).value).toBe(1);
    await expect(reader.next()).rejects.toBe(broken);
    await expect(queue.send(2)).rejects.toBe(broken);

    const other = new AsyncQueue<number>(1);
    const waiting = other[Symbol.asyncIterator]().next();
    other.close(broken);
    await expect(waiting).rejects.toBe(broken);
  });

  it("closes and drops buffered values when the reader stops", async () => {
    const queue = new AsyncQueue<number>(2);
    queue.push(1);
    queue.push(2);
    // The single read below makes room for the first send, but not for the second.
    const admitted = queue.send(3);
    const cancelled = expect(queue.send(4)).rejects.toMatchObject({ code: "Cancelled" });
    for await (const value of queue) {
      expect(value).toBe(1);
      break;
    }
    await Promise.all([admitted, cancelled]);
    expect(queue.closed).toBe(true);
    expect(queue.size).toBe(0);
  });

  it("rejects a second reader and an invalid capacity", () => {
    const queue = new AsyncQueue<number>(1);
    queue[Symbol.asyncIterator]();
    expect(() => queue[Symbol.asyncIterator]()).toThrow(expect.objectContaining({ code: "Internal" }));
    for (const capacity of [0, -1, 1.5, Number.NaN])
      expect(() => new AsyncQueue(capacity)).toThrow(
        expect.objectContaining({ code: "InvalidArgument", details: { field: "capacity" } }),
      );
  });
});
