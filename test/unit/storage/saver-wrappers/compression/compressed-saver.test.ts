import { deflateRawSync } from "node:zlib";
import { describe, expect, it } from "vitest";
import { MemorySaver } from "../../../../../src/mod.ts";
import { MemoryStore } from "../../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { channelValueLocation } from "../../../../../src/storage/saver-wrappers/transform/value-location.ts";
import { compressed, encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import { admitAndClaim, commitStep } from "../../../../../src/testing/conformance/fixtures.ts";
import { invalidField, mentioning } from "../../../../support/error-matchers.ts";
import { replayable } from "../../../../support/seed.ts";

const mebibyte = 1024 * 1024;
const text = new TextEncoder().encode("hello, hello, hello! ".repeat(500));

/** Commits a value, and returns it both as read back and as stored. */
async function roundTrip(value: Uint8Array, minBytes?: number): Promise<{ read: Uint8Array; stored: Uint8Array }> {
  const inner = new MemorySaver();
  const saver = compressed(inner, minBytes === undefined ? {} : { minBytes });
  const holding = await admitAndClaim(saver);
  await commitStep(saver, holding, { values: { value } });
  return { read: await readValue(saver, holding.threadId), stored: await readValue(inner, holding.threadId) };
}

async function readValue(saver: Saver, threadId: string): Promise<Uint8Array> {
  return (await saver.get(threadId, ""))!.checkpoint.values.value!;
}

/** Stores raw bytes, then reads them through a compressed saver. */
async function readRaw(stored: Uint8Array): Promise<Uint8Array> {
  const inner = new MemorySaver();
  const holding = await admitAndClaim(inner, { threadId: "t" });
  await commitStep(inner, holding, { values: { value: stored } });
  return await readValue(compressed(inner), holding.threadId);
}

function framed(length: number, body: Uint8Array, first = 0xd1): Uint8Array {
  const header = new Uint8Array(5);
  header[0] = first;
  new DataView(header.buffer).setUint32(1, length, true);
  return new Uint8Array(Buffer.concat([header, body]));
}

describe("compressed()", () => {
  it("compresses large values with standard deflate", async () => {
    const { read, stored } = await roundTrip(text);
    expect(read).toEqual(text);
    expect(stored.length).toBeLessThan(text.length / 20);
    expect(await readRaw(framed(text.length, deflateRawSync(text)))).toEqual(text);
  });

  it("stores small and incompressible values unchanged", async () => {
    const short = text.subarray(0, 4095);
    expect((await roundTrip(short)).stored).toEqual(short);
    expect((await roundTrip(text.subarray(0, 4096))).stored.length).toBeLessThan(4096);
    expect((await roundTrip(short, 100)).stored.length).toBeLessThan(1000);
    const noise = crypto.getRandomValues(new Uint8Array(20_000));
    noise[0] = 1;
    expect((await roundTrip(noise)).stored).toEqual(noise);
  });

  it("reads uncompressed data and round-trips arbitrary bytes", async () => {
    expect(await readRaw(text)).toEqual(text);
    for (let first = 0; first < 256; first++) {
      for (const value of [Uint8Array.of(first), Uint8Array.of(first, ...text)]) {
        expect((await roundTrip(value)).read).toEqual(value);
      }
    }
    await replayable(async (random) => {
      for (let round = 0; round < 50; round++) {
        const letters = 1 + Math.floor(random() * 256);
        const value = Uint8Array.from({ length: random() * 20_000 }, () => random() * letters);
        expect((await roundTrip(value, 0)).read).toEqual(value);
      }
    });
  });

  it.each([
    ["declares an excessive size", framed(2 ** 32 - 1, deflateRawSync(text))],
    ["really exceeds the size limit", framed(129 * mebibyte, deflateRawSync(new Uint8Array(129 * mebibyte)))],
    ["inflates to more than its declared size", framed(1000, deflateRawSync(new Uint8Array(50 * mebibyte)))],
    ["inflates to less than its declared size", framed(text.length + 1, deflateRawSync(text))],
    ["is truncated", framed(text.length, deflateRawSync(text).subarray(0, 20))],
    ["has trailing bytes", framed(text.length, Uint8Array.of(...deflateRawSync(text), 1, 2, 3))],
    ["is not deflate data", framed(100, Uint8Array.of(7, 7, 7, 7))],
    ["has an incomplete header", Uint8Array.of(0xd1, 1)],
  ])("rejects a value that %s, and reports its location", async (_, stored) => {
    const message = mentioning(channelValueLocation("t", 1, "value").title);
    await expect(readRaw(stored)).rejects.toMatchObject({ code: "DataLoss", message });
  });

  it("reports a newer compression format as FailedPrecondition", async () => {
    await expect(readRaw(framed(4, text, 0xd2))).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  it("can wrap an encrypted saver, but cannot be nested or wrapped by encryption", async () => {
    const keys = new KeyRing([{ id: "k1", key: new Uint8Array(32) }]);
    expect(() => encrypted(compressed(new MemorySaver()), { keys })).toThrow(
      invalidField("saver", "compressed(encrypted("),
    );
    expect(() => compressed(compressed(new MemorySaver()))).toThrow(invalidField("saver", "compressed()"));
    expect(() => compressed(new MemorySaver(), { minBytes: -1 })).toThrow(invalidField("minBytes"));
    const inner = new MemorySaver({ store: new MemoryStore() });
    const saver = compressed(encrypted(inner, { keys }));
    const holding = await admitAndClaim(saver);
    await commitStep(saver, holding, { values: { value: text } });
    expect(await readValue(saver, holding.threadId)).toEqual(text);
    const stored = await readValue(inner, holding.threadId);
    expect(stored[0]).toBe(0xe1);
    expect(stored.length).toBeLessThan(text.length / 10);
  });
});
