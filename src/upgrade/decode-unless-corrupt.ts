import { AgentmaticError } from "../errors.ts";
import type { StoredDocument } from "../run/store/document-store-interface.ts";
import { isEncrypted } from "../storage/saver-wrappers/encryption/cipher.ts";

/**
 * Returns undefined for a corrupt document. Processes skip and log those, so one must not keep its store from being upgraded.
 *
 * @throws `FailedPrecondition` for ciphertext, which a saver without encryption returns.
 */
export function decodeUnlessCorrupt<T>(
  document: StoredDocument,
  decode: (document: StoredDocument) => T,
): T | undefined {
  try {
    return decode(document);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
    if (!isEncrypted(document.value)) return undefined;
    const text = `The document ${document.key} is encrypted. Set AGENTMATIC_ENCRYPTION_KEYS, or call setup() on the saver that encrypted() returns.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
}
