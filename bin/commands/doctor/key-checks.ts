import { checkStoreReadable } from "../../../adapters/host/check-store-readable.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { zoneStores } from "../../../src/run/store/document-index.ts";
import { isInStoreZone, type ProcessLocation } from "../../../src/scheduler/cleanup/is-in-store-zone.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { countKeyUsage } from "../../../src/storage/key-rotation/count-key-usage.ts";
import { encryptedStoreOf } from "../../../src/storage/saver-wrappers/transform/content-transform-interface.ts";
import { type Check, failed, ok } from "./setup-checks.ts";

/** Keeps the check to seconds on a large store. `agentmatic keys status` reads everything. */
const sampleSize = 200;

/** Reports unfinished runs that cannot be read, and the encryption keys that stored data needs, and that this configuration lacks. */
export async function checkKeys(saver: Saver, location: ProcessLocation): Promise<Check[]> {
  const refusals = await checkStoreReadable(saver, location, true).then(
    () => [],
    (thrown: unknown) => [failed("store", AgentmaticError.from(thrown).message)],
  );
  if (refusals.length > 0 || !zoneStores(saver).every(encryptedStoreOf)) return refusals;
  const isInside = await Promise.all(zoneStores(saver).map((store) => isInStoreZone(location, store)));
  const usage = await countKeyUsage(saver, { limit: sampleSize, skipsContent: isInside.includes(false) });
  const missing = usage.filter(({ state }) => state === "missing");
  if (missing.length === 0) return [ok("store", "the encryption keys cover a sample of its data")];
  return missing.map(({ key }) =>
    failed(
      "store",
      `Stored data needs encryption key ${key}. Add it to AGENTMATIC_ENCRYPTION_KEYS, and see "agentmatic keys status".`,
    ),
  );
}
