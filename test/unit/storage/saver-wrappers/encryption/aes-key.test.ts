import { expect, test } from "vitest";
import { AesKey, maxBlockingBytes, tagBytes } from "../../../../../src/storage/saver-wrappers/encryption/aes-key.ts";

const [nonce, additionalData] = [new Uint8Array(12).fill(1), new Uint8Array(5).fill(2)];
const importKey = (isExtractable: boolean) =>
  crypto.subtle.importKey("raw", new Uint8Array(32).fill(3), "AES-GCM", isExtractable, ["encrypt", "decrypt"]);

test.each([0, 1, maxBlockingBytes - tagBytes, maxBlockingBytes, maxBlockingBytes + 1])(
  "%i bytes give WebCrypto's ciphertext, which does not open once it is modified",
  async (length) => {
    const [key, plain] = [await AesKey.from(importKey), new Uint8Array(length).fill(4)];
    const params = { name: "AES-GCM", iv: nonce, additionalData };
    const expected = await crypto.subtle.encrypt(params, await importKey(false), plain);
    const sealed = Buffer.concat(await key.encrypt(plain, nonce, additionalData));
    expect(Buffer.compare(sealed, new Uint8Array(expected))).toBe(0);
    expect(Buffer.compare(await key.decrypt(sealed, nonce, additionalData), plain)).toBe(0);
    await expect(key.decrypt(sealed, nonce, additionalData.subarray(1))).rejects.toThrow();
    await expect(key.decrypt(sealed.with(0, sealed[0]! ^ 1), nonce, additionalData)).rejects.toThrow();
  },
);
