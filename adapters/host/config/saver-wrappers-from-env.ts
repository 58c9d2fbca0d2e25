/** Wraps a saver with the encryption and compression configured in the environment. */

import { invalid } from "../../../src/errors.ts";
import { type Logger, silentLogger } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";

const keysName = "AGENTMATIC_ENCRYPTION_KEYS";
const minBytesName = "AGENTMATIC_COMPRESS_MIN_BYTES";

type SaverWrapper = (saver: Saver) => Saver;

/**
 * Returns a wrapper that applies AGENTMATIC_ENCRYPTION_KEYS and AGENTMATIC_COMPRESS_MIN_BYTES, unless the saver already
 * encrypts or compresses. An invalid or empty value throws `InvalidArgument`, so that a missing secret cannot disable
 * encryption.
 */
export async function loadSaverWrapper(
  env: Readonly<Record<string, string | undefined>>,
  logger: Logger = silentLogger,
): Promise<SaverWrapper> {
  const { [keysName]: keys, [minBytesName]: minBytes } = env;
  if (keys === undefined && minBytes === undefined) return (saver) => saver;
  const { compressed, encrypted, KeyRing } = await import("../../../src/storage/savers.ts");
  const { transformsOf } = await import("../../../src/storage/saver-wrappers/transform/content-transform-interface.ts");
  if (keys?.trim() === "")
    throw invalid(keysName, "is empty; set it to ID:KEY, or unset it to store data unencrypted", "empty");
  const ring = keys === undefined ? undefined : KeyRing.parse(keys, keysName);
  if (minBytes !== undefined && !/^\d{1,9}$/.test(minBytes)) {
    throw invalid(minBytesName, "must be a whole number of bytes");
  }
  return (saver) => {
    const applied = transformsOf(saver);
    const inner = ring && !applied.includes("encrypted") ? encrypted(saver, { keys: ring, logger }) : saver;
    if (minBytes === undefined || applied.includes("compressed")) return inner;
    return compressed(inner, { minBytes: Number(minBytes) });
  };
}
