/** `agentmatic/savers`: encryption, compression, size limits, zone routing, retention and erasure for any saver. */

export type { DataSubject } from "../run/data-subject.ts";
export type { SizeLimits } from "./checkpoint/size-limits.ts";
export { deleteExpiredItems } from "./long-term-store/delete-expired-items.ts";
export { longTermStore, type SaverStoreOptions } from "./long-term-store/store-for-saver.ts";
export { type DeleteThreadOptions, deleteThread } from "./retention/deletion/delete-thread.ts";
export { type Erased, type EraseOptions, type ErasureSubject, erase } from "./retention/erasure/erasure.ts";
export { RunExpiry, type RunExpiryOptions } from "./retention/expiry/run-expiry.ts";
export { ThreadExpiry, type ThreadExpiryOptions } from "./retention/expiry/thread-expiry.ts";
export { type RefreshedOptions, refreshed } from "./retention/expiry/ttl-refreshing-saver.ts";
export {
  exportPersonalData,
  type PersonalExportOptions,
  type PersonalRecord,
} from "./retention/personal-export/personal-export.ts";
export { type CompressedOptions, compressed } from "./saver-wrappers/compression/compressed-saver.ts";
export { type EncryptedOptions, encrypted } from "./saver-wrappers/encryption/encrypted-saver.ts";
export { type EncryptionKey, KeyRing } from "./saver-wrappers/encryption/key-ring.ts";
export { RegionalSaver } from "./saver-wrappers/regional-saver.ts";
export { limited } from "./saver-wrappers/size-limited-saver.ts";
