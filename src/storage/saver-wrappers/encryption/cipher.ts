/**
 * Encrypts values with AES-256-GCM, and binds each one to its location in the store.
 *
 * Format 1: the byte 0xE1, the key ID's length (one byte), the key ID, a 16-byte salt, a 12-byte nonce, and the
 * ciphertext with its 16-byte tag. The AES key is derived from the key ring's key and the salt. The additional
 * authenticated data is everything before the nonce, followed by the location's `names` as a UTF-8 JSON array.
 *
 * Nonces are random, so one key may be used at most 2^32 times (NIST SP 800-38D, 8.3). Each cipher therefore derives
 * its own key from a random salt, and picks a new salt well before that limit.
 */

import { AgentmaticError } from "../../../errors.ts";
import { createLruCache, type LruCache } from "../../../util/create-lru-cache.ts";
import { concatBytes, toHex } from "../transform/byte-utils.ts";
import type { ValueLocation } from "../transform/value-location.ts";
import { AesKey, tagBytes } from "./aes-key.ts";
import type { KeyRing } from "./key-ring.ts";

const format = 0xe1;
/** First bytes up to this one are reserved for future formats. */
const lastReservedFormat = 0xef;
const saltBytes = 16;
const nonceBytes = 12;

/** A quarter of the limit that NIST SP 800-38D sets for one key with random nonces. */
export const maxEncryptionsPerKey: number = 2 ** 30;
/** The size of the derived-key cache, which has one entry for each writer whose data was read recently. */
export const maxCachedKeys = 1024;

interface WriteKey {
  readonly keyId: string;
  readonly header: Uint8Array;
  readonly key: Promise<AesKey>;
  uses: number;
}

export class Cipher {
  readonly #ring: KeyRing;
  readonly #maxEncryptions: number;
  readonly #keyCache: LruCache<Promise<AesKey>> = createLruCache(maxCachedKeys);
  #writeKey: WriteKey | undefined;

  constructor(ring: KeyRing, limit: number = maxEncryptionsPerKey) {
    this.#ring = ring;
    this.#maxEncryptions = limit;
  }

  async seal(plain: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    const { header, key } = this.#nextWriteKey();
    const nonce = crypto.getRandomValues(new Uint8Array(nonceBytes));
    return concatBytes(
      header,
      nonce,
      ...(await (await key).encrypt(plain, nonce, buildAdditionalData(header, location))),
    );
  }

  /**
   * @throws `DataLoss` if the bytes are unencrypted, modified, moved from another location, or encrypted by a different
   * key with the same ID.
   * @throws `FailedPrecondition` if the key is not in the ring or the format is newer than this version.
   */
  async open(sealed: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    const { header, keyId, salt, nonce, body } = parseEnvelope(sealed, location);
    const key = await this.#deriveKey(keyId, salt);
    try {
      return await key.decrypt(body, nonce, buildAdditionalData(header, location));
    } catch {
      const text = `Cannot decrypt ${location.title} with key ${keyId}: the data was modified or moved, or it was encrypted by a different key with this ID.`;
      throw new AgentmaticError("DataLoss", text, { details: { key: keyId } });
    }
  }

  #nextWriteKey(): WriteKey {
    if (!this.#writeKey || this.#writeKey.uses >= this.#maxEncryptions) {
      const keyId = this.#ring.current;
      const salt = crypto.getRandomValues(new Uint8Array(saltBytes));
      const id = new TextEncoder().encode(keyId);
      const header = concatBytes(Uint8Array.of(format, id.length), id, salt);
      this.#writeKey = { keyId, header, key: this.#deriveKey(keyId, salt), uses: 0 };
    }
    this.#writeKey.uses++;
    return this.#writeKey;
  }

  #deriveKey(keyId: string, salt: Uint8Array): Promise<AesKey> {
    const name = `${keyId} ${toHex(salt)}`;
    const cached = this.#keyCache.get(name);
    if (cached) return cached;
    const key = AesKey.from((isExtractable) => this.#ring.derive(keyId, "encrypt", salt, isExtractable));
    this.#keyCache.set(name, key);
    key.catch(() => this.#keyCache.delete(name));
    return key;
  }
}

/** The first byte is enough, because neither the state codec nor compression produces one in this range. */
export function isEncrypted([first = 0]: Uint8Array): boolean {
  return first >= format && first <= lastReservedFormat;
}

/** Returns the ID of the key that encrypted a value, or undefined if it is not in this format. */
export function keyIdOf(sealed: Uint8Array): string | undefined {
  const [first, idLength = 0] = sealed;
  return first === format ? String.fromCharCode(...sealed.subarray(2, 2 + idLength)) : undefined;
}

interface Envelope {
  /** Everything before the nonce. */
  readonly header: Uint8Array;
  readonly keyId: string;
  readonly salt: Uint8Array;
  readonly nonce: Uint8Array;
  readonly body: Uint8Array;
}

function parseEnvelope(sealed: Uint8Array, { title }: ValueLocation): Envelope {
  const [first = 0, idLength = 0] = sealed;
  if (first > format && first <= lastReservedFormat) {
    const text = `Cannot decrypt ${title}: it uses encryption format ${first - format + 1}, but this version reads format 1. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  if (first !== format)
    throw new AgentmaticError(
      "DataLoss",
      `Cannot read ${title}: it is not encrypted. Every process that writes to this store must use encryption.`,
      { details: { reason: "not-encrypted" } },
    );
  const saltAt = 2 + idLength;
  const nonceAt = saltAt + saltBytes;
  const bodyAt = nonceAt + nonceBytes;
  if (idLength === 0 || sealed.length < bodyAt + tagBytes) {
    throw new AgentmaticError("DataLoss", `Cannot decrypt ${title}: the stored data is truncated.`);
  }
  const keyId = String.fromCharCode(...sealed.subarray(2, saltAt));
  if (!/^[\x21-\x7e]+$/.test(keyId))
    throw new AgentmaticError("DataLoss", `Cannot decrypt ${title}: the key ID in its header is corrupt.`);
  return {
    header: sealed.subarray(0, nonceAt),
    keyId,
    salt: sealed.subarray(saltAt, nonceAt),
    nonce: sealed.subarray(nonceAt, bodyAt),
    body: sealed.subarray(bodyAt),
  };
}

const encoder = new TextEncoder();

function buildAdditionalData(header: Uint8Array, { names }: ValueLocation): Uint8Array<ArrayBuffer> {
  return concatBytes(header, encoder.encode(JSON.stringify(names)));
}
