import { AgentmaticError, invalid } from "../../../errors.ts";
import { isBuildPhase } from "../../../util/is-build-phase.ts";
import { fromBase64 } from "../../checkpoint/codec/base64.ts";
import { toUnsharedBytes } from "../transform/byte-utils.ts";

/** An encryption key and the ID by which stored data refers to it. */
export interface EncryptionKey {
  /** Stored in plain text with every value that the key encrypts. 1 to 32 characters from `A-Z a-z 0-9 . _ -`. */
  readonly id: string;
  /** 32 random bytes, or an HKDF `CryptoKey` with the `deriveKey` usage, which need not be extractable. */
  readonly key: Uint8Array | CryptoKey;
}

export const maxKeys = 64;
const keyBytes = 32;
const idPattern = /^[A-Za-z0-9._-]{1,32}$/;

/**
 * The encryption keys of a store. The first key encrypts, and all keys decrypt.
 *
 * To rotate keys, add the new key last in every process, then move it to the front. Remove the old key once no data
 * encrypted with it remains.
 */
export class KeyRing {
  /** The ID of the key that encrypts new data. */
  readonly current: string;
  #keys: ReadonlyMap<string, Promise<CryptoKey>>;

  /** @throws `InvalidArgument` if a key or ID is invalid or duplicated. The message never contains key material. */
  constructor(keys: readonly EncryptionKey[]) {
    if (keys.length < 1 || keys.length > maxKeys)
      throw invalid("keys", `must contain 1 to ${maxKeys} keys, got ${keys.length}`);
    const byId = new Map<string, Promise<CryptoKey>>();
    for (const { id, key } of keys) {
      if (!idPattern.test(id)) throw invalid("keys", "each key ID must be 1 to 32 characters from A-Z a-z 0-9 . _ -");
      if (byId.has(id)) throw invalid("keys", `duplicate key ID ${id}`, "duplicate");
      const imported = importKey(id, key);
      // An import failure is reported when the key is first used.
      imported.catch(() => {});
      byId.set(id, imported);
    }
    this.#keys = byId;
    this.current = keys[0]!.id;
  }

  /**
   * Parses a comma-separated list of `id:base64` entries, with the current key first.
   *
   * @param field The name of the setting, used in error messages.
   * @throws `InvalidArgument` if an entry is malformed.
   */
  static parse(text: string, field = "AGENTMATIC_ENCRYPTION_KEYS"): KeyRing {
    if (!text && isBuildPhase()) return KeyRing.#createEmpty();
    const keys = text.split(",").map((entry, index): EncryptionKey => {
      const [, id = "", base64 = ""] = /^\s*([^:\s]*):(\S*)\s*$/.exec(entry) ?? [];
      if (!idPattern.test(id)) throw invalid(field, `entry ${index + 1} must have the form id:base64`);
      return { id, key: decodeKey(field, id, base64) };
    });
    try {
      return new KeyRing(keys);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "InvalidArgument")) throw thrown;
      throw invalid(field, thrown.message.replace(/^keys: /, ""), thrown.details.reason?.toString());
    }
  }

  /** Every attempt to encrypt or decrypt with this ring fails. */
  static #createEmpty(): KeyRing {
    const ring = new KeyRing([{ id: "unset", key: new Uint8Array(keyBytes) }]);
    ring.#keys = new Map();
    return ring;
  }

  get ids(): readonly string[] {
    return [...this.#keys.keys()];
  }

  /**
   * Derives a key for one purpose and salt with HKDF-SHA-256 (RFC 5869).
   *
   * @throws `FailedPrecondition` if the ID is not in the ring.
   */
  async derive(id: string, use: "encrypt" | "hash", salt: Uint8Array, isExtractable = false): Promise<CryptoKey> {
    const key = this.#keys.get(id);
    if (!key) {
      const text = `Encryption key ${id} is not in the key ring (${this.ids.join(", ")}). Add it to read the data that it encrypted.`;
      throw new AgentmaticError("FailedPrecondition", text, { details: { key: id } });
    }
    const params = { name: "HKDF", hash: "SHA-256", salt: toUnsharedBytes(salt), info: hkdfLabels[use] };
    return use === "encrypt"
      ? crypto.subtle.deriveKey(params, await key, { name: "AES-GCM", length: 256 }, isExtractable, [
          "encrypt",
          "decrypt",
        ])
      : crypto.subtle.deriveKey(params, await key, { name: "HMAC", hash: "SHA-256", length: 256 }, false, ["sign"]);
  }
}

/** These HKDF labels are part of the stored format and must not change. */
const hkdfLabels = {
  encrypt: new TextEncoder().encode("agentmatic encryption 1"),
  hash: new TextEncoder().encode("agentmatic input hash 1"),
};

function importKey(id: string, key: Uint8Array | CryptoKey): Promise<CryptoKey> {
  if (key instanceof Uint8Array) {
    if (key.length !== keyBytes) throw invalid("keys", `key ${id} must be ${keyBytes} bytes, got ${key.length}`);
    return crypto.subtle.importKey("raw", toUnsharedBytes(key), "HKDF", false, ["deriveKey"]);
  }
  if (!(key instanceof CryptoKey) || key.algorithm.name !== "HKDF" || !key.usages.includes("deriveKey")) {
    throw invalid("keys", `key ${id} must be ${keyBytes} bytes or an HKDF CryptoKey with the deriveKey usage`);
  }
  return Promise.resolve(key);
}

function decodeKey(field: string, id: string, base64: string): Uint8Array {
  try {
    return fromBase64(base64.replaceAll("-", "+").replaceAll("_", "/"));
  } catch {
    // Omit the cause, because its message may contain the key.
    throw invalid(field, `key ${id} is not valid base64`);
  }
}
