import { inspect } from "node:util";
import { describe, expect, it } from "vitest";
import { loadSaverWrapper } from "../../../../../adapters/host/config/saver-wrappers-from-env.ts";
import { MemorySaver } from "../../../../../src/mod.ts";
import { transformsOf } from "../../../../../src/storage/saver-wrappers/transform/content-transform-interface.ts";
import { compressed, encrypted, KeyRing } from "../../../../../src/storage/savers.ts";
import {
  errorWith,
  invalidBecause,
  invalidField,
  type Mention,
  mentioning,
} from "../../../../support/error-matchers.ts";

const raw = (first: number) => Uint8Array.from({ length: 32 }, (_, index) => (index * 7 + first) & 255);
const base64 = (first: number) => Buffer.from(raw(first)).toString("base64");
const salt = new Uint8Array(16);

describe("a key ring", () => {
  it("parses an environment variable whose first key is the current one", () => {
    const ring = KeyRing.parse(`k2:${base64(2)}, k1:${base64(1)}`);
    expect([ring.current, ring.ids]).toEqual(["k2", ["k2", "k1"]]);
  });

  it("accepts unpadded base64url", async () => {
    const key = new Uint8Array(32).fill(0xfb);
    const url = KeyRing.parse(`k1:${Buffer.from(key).toString("base64url")}`);
    expect(await fingerprint(url)).toEqual(await fingerprint(new KeyRing([{ id: "k1", key }])));
  });

  it.each<[text: string, mentions: Mention[], details?: { reason: string }]>([
    ["", ["id:base64", 1]],
    [`k1:${base64(1)},`, ["id:base64", 2]],
    [`a key:${base64(1)}`, ["id:base64", 1]],
    [base64(1), ["id:base64", 1]],
    ["k1:ThisIsTheSecret!", ["k1", "base64"]],
    ["k1:VGhpc0lzVGhlU2VjcmV0", ["k1", 32, 15]],
    [`k1:${base64(1)},k1:${base64(2)}`, ["k1"], { reason: "duplicate" }],
  ])("rejects %j without revealing the key", (text, mentions, details) => {
    const error = thrownBy(() => KeyRing.parse(text));
    expect(error).toEqual(
      errorWith("InvalidArgument", { field: "AGENTMATIC_ENCRYPTION_KEYS", ...details }, ...mentions),
    );
    expect((error as Error).cause).toBeUndefined();
    expect(inspect(error)).not.toMatch(/ThisIsTheSecret|VGhpc0lz/);
  });

  it("does not reveal its keys when inspected or serialized", () => {
    const ring = new KeyRing([{ id: "k1", key: raw(1) }]);
    const shown = `${inspect(ring, { depth: 9, showHidden: true })}${JSON.stringify(ring)}${String(ring)}`;
    expect(shown).not.toContain(base64(1).slice(0, 8));
    expect(shown).not.toMatch(/\d+, \d+, \d+/);
  });

  it("accepts a non-extractable HKDF CryptoKey, and rejects keys that cannot derive others", async () => {
    const hkdf = await crypto.subtle.importKey("raw", raw(1), "HKDF", false, ["deriveKey"]);
    expect(await fingerprint(new KeyRing([{ id: "k1", key: hkdf }]))).toEqual(
      await fingerprint(new KeyRing([{ id: "k1", key: raw(1) }])),
    );
    const aes = await crypto.subtle.importKey("raw", raw(1), "AES-GCM", false, ["encrypt"]);
    const bits = await crypto.subtle.importKey("raw", raw(1), "HKDF", false, ["deriveBits"]);
    for (const key of [aes, bits, "text" as never]) {
      expect(() => new KeyRing([{ id: "k1", key }])).toThrow(invalidField("keys", "k1", "HKDF"));
    }
    expect(() => new KeyRing([])).toThrow(invalidField("keys", 64));
  });

  it("derives a different key for each salt and key ID, and reports an unknown ID", async () => {
    const ring = new KeyRing([
      { id: "k1", key: raw(1) },
      { id: "k2", key: raw(2) },
    ]);
    const other = Uint8Array.of(...salt.subarray(1), 1);
    const all = [await fingerprint(ring), await fingerprint(ring, "k2"), await fingerprint(ring, "k1", other)];
    expect(new Set(all.map((bytes) => bytes.join())).size).toBe(3);
    await expect(ring.derive("k3", "encrypt", salt)).rejects.toMatchObject({
      code: "FailedPrecondition",
      message: mentioning("k3", "k1", "k2"),
    });
    expect((await ring.derive("k1", "encrypt", salt)).extractable).toBe(false);
  });
});

describe("the worker's environment", () => {
  const keys = `k1:${base64(1)}`;

  it.each([
    [{}, []],
    [{ AGENTMATIC_ENCRYPTION_KEYS: keys }, ["encrypted"]],
    [{ AGENTMATIC_COMPRESS_MIN_BYTES: "4096" }, ["compressed"]],
    [{ AGENTMATIC_ENCRYPTION_KEYS: keys, AGENTMATIC_COMPRESS_MIN_BYTES: "0" }, ["compressed", "encrypted"]],
  ])("%j enables %j", async (env, expected) => {
    expect(transformsOf((await loadSaverWrapper(env))(new MemorySaver()))).toEqual(expected);
  });

  it("adds only the wrappers that a saver lacks", async () => {
    const wrap = await loadSaverWrapper({ AGENTMATIC_ENCRYPTION_KEYS: keys, AGENTMATIC_COMPRESS_MIN_BYTES: "9" });
    const wrapped = compressed(encrypted(new MemorySaver(), { keys: KeyRing.parse(keys) }));
    expect(wrap(wrapped)).toBe(wrapped);
    expect(transformsOf(wrap(encrypted(new MemorySaver(), { keys: KeyRing.parse(keys) })))).toEqual([
      "compressed",
      "encrypted",
    ]);
    expect(() => wrap(compressed(new MemorySaver()))).toThrow(invalidField("saver", "compressed(encrypted("));
  });

  it.each([
    [{ AGENTMATIC_ENCRYPTION_KEYS: "" }, invalidBecause("AGENTMATIC_ENCRYPTION_KEYS", "empty")],
    [{ AGENTMATIC_ENCRYPTION_KEYS: " " }, invalidBecause("AGENTMATIC_ENCRYPTION_KEYS", "empty")],
    [{ AGENTMATIC_ENCRYPTION_KEYS: "k1" }, invalidField("AGENTMATIC_ENCRYPTION_KEYS", "id:base64")],
    [{ AGENTMATIC_COMPRESS_MIN_BYTES: "4k" }, invalidField("AGENTMATIC_COMPRESS_MIN_BYTES")],
    [{ AGENTMATIC_COMPRESS_MIN_BYTES: "" }, invalidField("AGENTMATIC_COMPRESS_MIN_BYTES")],
  ])("rejects %j", async (env, error) => {
    await expect(loadSaverWrapper(env)).rejects.toThrow(error);
  });
});

/** Encrypts zeros with a derived key, so that non-extractable keys can be compared. */
async function fingerprint(ring: KeyRing, id = "k1", from = salt): Promise<readonly number[]> {
  const key = await ring.derive(id, "encrypt", from);
  const sealed = await crypto.subtle.encrypt({ name: "AES-GCM", iv: new Uint8Array(12) }, key, new Uint8Array(4));
  return [...new Uint8Array(sealed)];
}

function thrownBy(work: () => unknown): unknown {
  try {
    work();
  } catch (thrown) {
    return thrown;
  }
  return undefined;
}
