/**
 * AES-256-GCM with one key. On Node, each WebCrypto call is a job for the thread pool, which costs five times as much CPU as encrypting a
 * small value at once, and a run of ten tasks makes over twenty. Large values still go there, so that they do not block the event loop.
 */
import { findNodeModule } from "../../../util/optional-runtime-apis.ts";
import { concatBytes, toUnsharedBytes } from "../transform/byte-utils.ts";

export const tagBytes = 16;
export const maxBlockingBytes: number = 64 * 1024;

interface NodeCipher {
  setAAD(data: Uint8Array): NodeCipher;
  setAuthTag(tag: Uint8Array): NodeCipher;
  getAuthTag(): Uint8Array;
  update(data: Uint8Array): Uint8Array;
  final(): Uint8Array;
}

type CreateCipher = (name: "aes-256-gcm", key: object, nonce: Uint8Array) => NodeCipher;
type NodeCrypto = { createSecretKey(key: ArrayBuffer): object } & Record<`create${"C" | "Dec"}ipheriv`, CreateCipher>;

const nodeCrypto = findNodeModule<NodeCrypto>("node:crypto");

export class AesKey {
  readonly #key: CryptoKey;
  readonly #nodeKey: object | undefined;

  private constructor(key: CryptoKey, nodeKey: object | undefined) {
    this.#key = key;
    this.#nodeKey = nodeKey;
  }

  static async from(derive: (isExtractable: boolean) => Promise<CryptoKey>): Promise<AesKey> {
    const key = await derive(nodeCrypto !== undefined);
    return new AesKey(key, nodeCrypto?.createSecretKey(await crypto.subtle.exportKey("raw", key)));
  }

  /** Returns the ciphertext and its tag in parts, which the caller joins with its header in one copy. */
  async encrypt(plain: Uint8Array, nonce: Uint8Array, additionalData: Uint8Array): Promise<Uint8Array[]> {
    if (!this.#nodeKey || plain.length > maxBlockingBytes)
      return [await this.#callWebCrypto("encrypt", plain, nonce, additionalData)];
    const cipher = nodeCrypto!.createCipheriv("aes-256-gcm", this.#nodeKey, nonce).setAAD(additionalData);
    return [cipher.update(plain), cipher.final(), cipher.getAuthTag()];
  }

  /** Rejects if the tag does not match. */
  async decrypt(sealed: Uint8Array, nonce: Uint8Array, additionalData: Uint8Array): Promise<Uint8Array> {
    if (!this.#nodeKey || sealed.length > maxBlockingBytes)
      return await this.#callWebCrypto("decrypt", sealed, nonce, additionalData);
    const cipher = nodeCrypto!.createDecipheriv("aes-256-gcm", this.#nodeKey, nonce).setAAD(additionalData);
    cipher.setAuthTag(sealed.subarray(-tagBytes));
    return concatBytes(cipher.update(sealed.subarray(0, -tagBytes)), cipher.final());
  }

  async #callWebCrypto(
    operation: "encrypt" | "decrypt",
    data: Uint8Array,
    nonce: Uint8Array,
    additionalData: Uint8Array,
  ): Promise<Uint8Array> {
    const params = { name: "AES-GCM", iv: toUnsharedBytes(nonce), additionalData: toUnsharedBytes(additionalData) };
    return new Uint8Array(await crypto.subtle[operation](params, this.#key, toUnsharedBytes(data)));
  }
}
