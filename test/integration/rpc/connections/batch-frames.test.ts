import { describe, expect, it } from "vitest";
import { yieldToIo } from "../../../../adapters/host/server/yield-to-io.ts";
import { AsyncQueue } from "../../../../src/run/events/async-queue.ts";
import { batchFrames } from "../../../../src/server/rpc/streams/batch-frames.ts";

const readBatches = (source: AsyncIterable<string>) =>
  batchFrames(source, (text) => text.length, yieldToIo)[Symbol.asyncIterator]();

describe("batchFrames", () => {
  it("batches the frames of one event-loop turn, in order", async () => {
    const source = new AsyncQueue<string>(100);
    const reader = readBatches(source);
    const first = reader.next();
    source.push("a");
    void Promise.resolve().then(() => source.push("b"));
    expect((await first).value).toEqual(["a", "b"]);
    source.push("c");
    expect((await reader.next()).value).toEqual(["c"]);
  });

  it("stops reading ahead while the consumer is idle", async () => {
    let produced = 0;
    async function* endless() {
      for (;;) yield String(produced++);
    }
    const reader = readBatches(endless());
    await yieldToIo();
    const ahead = produced;
    await yieldToIo();
    expect(produced).toBe(ahead);
    const { value } = await reader.next();
    expect(value).toEqual(Array.from({ length: value!.length }, (_, n) => String(n)));
    await reader.return!();
  });

  it("sends a large frame in its own batch", async () => {
    const source = new AsyncQueue<string>(100);
    const large = "x".repeat(1_000_000);
    for (const text of ["a", large, "b", "c"]) source.push(text);
    source.close();
    const seen: string[] = [];
    for await (const batch of batchFrames(source, (text) => text.length, yieldToIo)) {
      seen.push(batch.map((text) => text.slice(0, 1)).join(""));
    }
    expect(seen).toContain("x");
    expect(seen.join("")).toBe("axbc");
  });

  it("does not delay frames that arrive one at a time", async () => {
    const source = new AsyncQueue<string>(100);
    let turns = 0;
    const countingYield = () => {
      turns++;
      return yieldToIo();
    };
    const reader = batchFrames(source, (text: string) => text.length, countingYield)[Symbol.asyncIterator]();
    for (const text of ["a", "b", "c"]) {
      const next = reader.next();
      source.push(text);
      expect((await next).value).toEqual([text]);
    }
    expect(turns).toBe(1);
  });

  it("yields buffered frames before an error, then throws it once", async () => {
    const source = new AsyncQueue<string>(100);
    source.push("a");
    source.close(new Error("broken"));
    const reader = readBatches(source);
    expect((await reader.next()).value).toEqual(["a"]);
    await expect(reader.next()).rejects.toThrow("broken");
    expect(await reader.next()).toEqual({ done: true, value: undefined });
  });

  it("closes the source when the consumer returns while waiting", async () => {
    const source = new AsyncQueue<string>(100);
    const reader = readBatches(source);
    const next = reader.next();
    await reader.return!();
    expect(await next).toEqual({ done: true, value: undefined });
    expect(source.closed).toBe(true);
  });
});
