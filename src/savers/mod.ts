/** `agentmatic/savers`: encryption, compression, size limits, zone routing, retention and erasure for any saver. */

export type { SizeLimits } from "../checkpoint/size-limits.ts";
export { deleteExpiredItems } from "../long-term-store/delete-expired-items.ts";
export { longTermStore, type SaverStoreOptions } from "../long-term-store/store-for-saver.ts";
export { type DeleteThreadOptions, deleteThread } from "../records/delete-thread.ts";
export type { DataSubject } from "../run/data-subject.ts";
export { type CompressedOptions, compressed } from "./compression/compressed-saver.ts";
export { type EncryptedOptions, encrypted } from "./encryption/encrypted-saver.ts";
export { type EncryptionKey, KeyRing } from "./encryption/key-ring.ts";
export { RegionalSaver } from "./regional-saver.ts";
export { type Erased, type EraseOptions, type ErasureSubject, erase, type Whose } from "./retention/erasure.ts";
export { exportPersonalData, type PersonalExportOptions, type PersonalRecord } from "./retention/personal-export.ts";
export { RunExpiry, type RunExpiryOptions } from "./retention/run-expiry.ts";
export { ThreadExpiry, type ThreadExpiryOptions } from "./retention/thread-expiry.ts";
export { type RefreshedOptions, refreshed } from "./retention/ttl-refreshing-saver.ts";
export { limited } from "./size-limited-saver.ts";
