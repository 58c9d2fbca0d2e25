/**
 * Byte strings encrypted with AES-256-GCM, each bound to its place.
 *
 * Layout of format 1: the byte 0xE1; one byte with the length of the key's id; the id; a salt of 16 bytes; a nonce of
 * 12 bytes; the ciphertext with its tag of 16 bytes. The AES key is derived from the ring's key and the salt. Additional
 * data: all that stands before the nonce, then the place's names as a JSON list in UTF-8.
 *
 * A nonce is random, and a key may not take more than 2^32 of these (NIST SP 800-38D, 8.3). So each writer draws a salt,
 * and with it has a key that nobody else encrypts with; it draws another one long before that bound.
 */
import { AgentmaticError } from "../errors.ts";
import { joined, toHex, unshared } from "./bytes.ts";
import type { KeyRing } from "./keys.ts";
import type { Place } from "./place.ts";

const format = 0xe1;
/** First bytes that later formats may have. */
const formatsMax = 0xef;
const saltBytes = 16;
const nonceBytes = 12;
const tagBytes = 16;

/** Encryptions with one derived key: a quarter of what SP 800-38D allows for random nonces. */
export const sealsMax: number = 2 ** 30;
/** Derived keys that are kept at hand for reading: one for each writer whose data was read lately. */
export const readKeysMax = 1024;

interface Writer {
  readonly keyId: string;
  readonly header: Uint8Array;
  readonly key: Promise<CryptoKey>;
  seals: number;
}

export class Cipher {
  readonly #ring: KeyRing;
  readonly #sealsMax: number;
  readonly #readKeys: Map<string, Promise<CryptoKey>> = new Map();
  #writer: Writer | undefined;

  constructor(ring: KeyRing, limit: number = sealsMax) {
    this.#ring = ring;
    this.#sealsMax = limit;
  }

  async seal(plain: Uint8Array, place: Place): Promise<Uint8Array> {
    const { header, key } = this.#writing();
    const nonce = crypto.getRandomValues(new Uint8Array(nonceBytes));
    const additionalData = bindingOf(header, place);
    const sealed = await crypto.subtle.encrypt(
      { name: "AES-GCM", iv: nonce, additionalData },
      await key,
      unshared(plain),
    );
    return joined(header, nonce, new Uint8Array(sealed));
  }

  /**
   * Throws `DataLoss` naming the place for what this place was not given: plain bytes, changed ones, those of another
   * place, those of another key with the same id. `FailedPrecondition` for a key that is not in the ring, or a format
   * of a newer version.
   */
  async open(sealed: Uint8Array, place: Place): Promise<Uint8Array> {
    const { header, keyId, salt, nonce, body } = parsed(sealed, place);
    const key = await this.#reading(keyId, salt);
    const additionalData = bindingOf(header, place);
    try {
      const params = { name: "AES-GCM", iv: unshared(nonce), additionalData };
      return new Uint8Array(await crypto.subtle.decrypt(params, key, unshared(body)));
    } catch {
      const text = `${place.title} does not open with key ${keyId}: it was changed or moved, or the key is another one`;
      throw new AgentmaticError("DataLoss", text, { details: { key: keyId } });
    }
  }

  #writing(): Writer {
    if (!this.#writer || this.#writer.seals >= this.#sealsMax) {
      const keyId = this.#ring.current;
      const salt = crypto.getRandomValues(new Uint8Array(saltBytes));
      const id = new TextEncoder().encode(keyId);
      const header = joined(Uint8Array.of(format, id.length), id, salt);
      this.#writer = { keyId, header, key: this.#reading(keyId, salt), seals: 0 };
    }
    this.#writer.seals++;
    return this.#writer;
  }

  #reading(keyId: string, salt: Uint8Array): Promise<CryptoKey> {
    const name = `${keyId} ${toHex(salt)}`;
    const known = this.#readKeys.get(name);
    const key = known ?? this.#ring.derive(keyId, "encrypt", salt);
    // Behind the others again: the one in front is the one that was used least lately.
    this.#readKeys.delete(name);
    this.#readKeys.set(name, key);
    if (known) return key;
    key.catch(() => this.#readKeys.delete(name));
    for (const oldest of this.#readKeys.keys()) {
      if (this.#readKeys.size <= readKeysMax) break;
      this.#readKeys.delete(oldest);
    }
    return key;
  }
}

/** Nothing that the state codec or compression makes begins like this. */
export function isSealed([first = 0]: Uint8Array): boolean {
  return first >= format && first <= formatsMax;
}

interface Parts {
  /** All that stands before the nonce. */
  readonly header: Uint8Array;
  readonly keyId: string;
  readonly salt: Uint8Array;
  readonly nonce: Uint8Array;
  readonly body: Uint8Array;
}

function parsed(sealed: Uint8Array, { title }: Place): Parts {
  const [first = 0, idLength = 0] = sealed;
  if (first > format && first <= formatsMax) {
    const text = `${title} is encrypted in format ${first - format + 1}, this version reads 1`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  if (first !== format) throw new AgentmaticError("DataLoss", `${title} is not encrypted, and must be`);
  const saltAt = 2 + idLength;
  const nonceAt = saltAt + saltBytes;
  const bodyAt = nonceAt + nonceBytes;
  if (idLength === 0 || sealed.length < bodyAt + tagBytes) {
    throw new AgentmaticError("DataLoss", `${title} is too short for what was encrypted`);
  }
  const keyId = String.fromCharCode(...sealed.subarray(2, saltAt));
  if (!/^[\x21-\x7e]+$/.test(keyId)) throw new AgentmaticError("DataLoss", `${title} names no key`);
  return {
    header: sealed.subarray(0, nonceAt),
    keyId,
    salt: sealed.subarray(saltAt, nonceAt),
    nonce: sealed.subarray(nonceAt, bodyAt),
    body: sealed.subarray(bodyAt),
  };
}

const encoder = new TextEncoder();

function bindingOf(header: Uint8Array, { names }: Place): Uint8Array<ArrayBuffer> {
  return joined(header, encoder.encode(JSON.stringify(names)));
}
