import { describe, expect, it } from "vitest";
import { Cipher } from "../../../../../src/storage/saver-wrappers/encryption/cipher.ts";
import { KeyRing } from "../../../../../src/storage/saver-wrappers/encryption/key-ring.ts";
import {
  bodyLocation,
  channelValueLocation,
  deltaLocation,
  taskWriteLocation,
  type ValueLocation,
} from "../../../../../src/storage/saver-wrappers/transform/value-location.ts";
import { mentioning } from "../../../../support/error-matchers.ts";
import { replayable } from "../../../../support/seed.ts";

const key = (first: number) => Uint8Array.from({ length: 32 }, (_, index) => (index + first) & 255);
const ring = (id = "k1", first = 1) => new KeyRing([{ id, key: key(first) }]);
const location = channelValueLocation("t1", 3, "messages");
const plain = new TextEncoder().encode("a secret");

describe("a ciphertext", () => {
  it("decrypts at its original location with another Cipher instance", async () => {
    const sealed = await new Cipher(ring()).seal(plain, location);
    expect(await new Cipher(ring()).open(sealed, location)).toEqual(plain);
    expect(Buffer.from(sealed).includes("a secret")).toBe(false);
    expect(sealed.length).toBe(plain.length + 2 + "k1".length + 16 + 12 + 16);
    expect(
      await new Cipher(ring()).open(await new Cipher(ring()).seal(new Uint8Array(), location), location),
    ).toHaveLength(0);
  });

  it("has a unique nonce", async () => {
    const cipher = new Cipher(ring());
    const all = await Promise.all(Array.from({ length: 200 }, () => cipher.seal(plain, location)));
    const nonces = all.map((sealed) => Buffer.from(sealed.subarray(20, 32)).toString("hex"));
    expect(new Set(nonces).size).toBe(200);
  });

  it("is rejected after a bit flip, truncation or an appended byte", async () => {
    const cipher = new Cipher(ring());
    await replayable(async (random) => {
      const sealed = await cipher.seal(plain, location);
      for (let at = 0; at < sealed.length; at++) {
        const changed = sealed.slice();
        changed[at]! ^= 1 << Math.floor(random() * 8);
        const error = await cipher.open(changed, location).catch((thrown: unknown) => thrown);
        // A change in the first bytes may look like a different format or key ID.
        const codes = at < 4 ? ["DataLoss", "FailedPrecondition"] : ["DataLoss"];
        expect(codes, `byte ${at}`).toContain((error as { code?: string }).code);
      }
      for (let length = 0; length < sealed.length; length++) {
        await expect(cipher.open(sealed.subarray(0, length), location)).rejects.toMatchObject({ code: "DataLoss" });
      }
      await expect(cipher.open(Uint8Array.of(...sealed, 0), location)).rejects.toMatchObject({ code: "DataLoss" });
    });
  });

  const write = { ns: "", checkpointId: "c", taskId: "t", path: "p", kind: "done", data: plain } as const;
  const frame = { ns: "", checkpointId: "c", parentId: null, runId: "r", step: 1, versions: { a: 1, b: 2 } };
  const moves: readonly (readonly [string, ValueLocation, ValueLocation])[] = [
    ["thread", channelValueLocation("t1", 3, "a"), channelValueLocation("t2", 3, "a")],
    ["commit", channelValueLocation("t1", 3, "a"), channelValueLocation("t1", 4, "a")],
    ["channel", channelValueLocation("t1", 3, "a"), channelValueLocation("t1", 3, "b")],
    ["kind", channelValueLocation("t1", 3, "a"), deltaLocation("t1", 3, "a")],
    [
      "pair of names with the same concatenation",
      channelValueLocation("t1", 3, 'a","b'),
      channelValueLocation('t1",3,"a', 3, "b"),
    ],
    ["task", taskWriteLocation("t", write), taskWriteLocation("t", { ...write, taskId: "u" })],
    ["path", taskWriteLocation("t", write), taskWriteLocation("t", { ...write, path: "q" })],
    ["write kind", taskWriteLocation("t", write), taskWriteLocation("t", { ...write, kind: "resume" })],
    ["write checkpoint", taskWriteLocation("t", write), taskWriteLocation("t", { ...write, checkpointId: "d" })],
    ["write namespace", taskWriteLocation("t", write), taskWriteLocation("t", { ...write, ns: "n" })],
    ["checkpoint", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, checkpointId: "d" })],
    ["parent", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, parentId: "c0" })],
    ["run", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, runId: "s" })],
    ["step", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, step: 2 })],
    ["channel version", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, versions: { a: 1, b: 1 } })],
    ["set of channels", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, versions: { a: 1 } })],
    ["set of deltas", bodyLocation("t", 1, frame), bodyLocation("t", 1, { ...frame, deltas: { a: [1] } })],
  ];

  it.each(moves)("does not decrypt with a different %s", async (_, from, to) => {
    const cipher = new Cipher(ring());
    const sealed = await cipher.seal(plain, from);
    expect(await cipher.open(sealed, from)).toEqual(plain);
    const error = await cipher.open(sealed, to).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: "DataLoss", message: expect.stringContaining(to.title) });
    expect(error).toMatchObject({ details: { key: "k1" } });
  });

  it("decrypts regardless of the order of a checkpoint's channels", async () => {
    const cipher = new Cipher(ring());
    const sealed = await cipher.seal(plain, bodyLocation("t", 1, { ...frame, deltas: { b: [], a: [1] } }));
    const again = { ...frame, versions: { b: 2, a: 1 }, deltas: { a: [1] } };
    expect(await cipher.open(sealed, bodyLocation("t", 1, again))).toEqual(plain);
  });

  it("does not decrypt with a wrong or missing key", async () => {
    const sealed = await new Cipher(ring("k1", 1)).seal(plain, location);
    await expect(new Cipher(ring("k1", 2)).open(sealed, location)).rejects.toMatchObject({ code: "DataLoss" });
    await expect(new Cipher(ring("k2", 1)).open(sealed, location)).rejects.toMatchObject({
      code: "FailedPrecondition",
      message: mentioning("k1", "k2"),
    });
  });

  it("is distinguished from plaintext and from newer formats", async () => {
    const cipher = new Cipher(ring());
    const loss = { code: "DataLoss", message: mentioning("messages", 3, "t1"), details: { reason: "not-encrypted" } };
    for (const bytes of [plain, new Uint8Array(), Uint8Array.of(1, ...plain)]) {
      await expect(cipher.open(bytes, location)).rejects.toMatchObject(loss);
    }
    const later = Uint8Array.of(0xe2, ...(await cipher.seal(plain, location)).subarray(1));
    await expect(cipher.open(later, location)).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  it("can be made from bytes in a SharedArrayBuffer", async () => {
    const shared = new Uint8Array(new SharedArrayBuffer(8));
    shared.set(plain.subarray(0, 8));
    const cipher = new Cipher(ring());
    expect(await cipher.open(await cipher.seal(shared, location), location)).toEqual(plain);
  });
});

describe("a writer's derived key", () => {
  const saltOf = (sealed: Uint8Array) => Buffer.from(sealed.subarray(4, 20)).toString("hex");

  it("is unique to the writer and rotates at its usage limit", async () => {
    const salts: string[] = [];
    for (const cipher of [new Cipher(ring(), 3), new Cipher(ring(), 3)]) {
      for (let count = 0; count < 7; count++) {
        const sealed = await cipher.seal(plain, location);
        salts.push(saltOf(sealed));
        expect(await cipher.open(sealed, location)).toEqual(plain);
      }
    }
    const used = new Map<string, number>();
    for (const salt of salts) used.set(salt, (used.get(salt) ?? 0) + 1);
    expect([...used.values()]).toEqual([3, 3, 1, 3, 3, 1]);
  });

  it("is derived once per reader and kept in a bounded cache", async () => {
    let derived = 0;
    class CountingKeyRing extends KeyRing {
      override derive(...args: Parameters<KeyRing["derive"]>) {
        derived++;
        return super.derive(...args);
      }
    }
    const writer = new Cipher(ring());
    const sealed = await Promise.all(Array.from({ length: 50 }, () => writer.seal(plain, location)));
    const reader = new Cipher(new CountingKeyRing([{ id: "k1", key: key(1) }]));
    await Promise.all(sealed.map((ciphertext) => reader.open(ciphertext, location)));
    expect(derived).toBe(1);
    // Fill the cache with other writers' keys to evict the first one.
    for (let count = 0; count < 1024; count++) {
      await reader.open(await new Cipher(ring()).seal(plain, location), location);
    }
    expect(derived).toBe(1025);
    await reader.open(sealed[0]!, location);
    expect(derived).toBe(1026);
    await reader.open(sealed[1]!, location);
    expect(derived).toBe(1026);
  });
});
