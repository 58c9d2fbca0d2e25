import type { RunOutcome, RunRecord, RunSpec, RunState, RunStatus } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import type { BlindTerms } from "./blinded-search-index.ts";
import type { ValueLocation } from "./value-location.ts";

/**
 * A reversible encoding of stored content, such as encryption or compression. Each read reverses its write, or throws.
 */
export interface ContentTransform {
  /** Appended to the store's identity, so that processes with different transforms do not count as sharing a store. */
  readonly name: string;
  write(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array>;
  read(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array>;
  writeSpec(spec: RunSpec): Promise<RunSpec>;
  writeOutcome(runId: string, status: RunStatus, outcome: RunOutcome): Promise<RunOutcome>;
  /** Includes `writeOutcome`. */
  writeState(runId: string, state: RunState): Promise<RunState>;
  /** Reverses `writeSpec` and `writeState` together, because the spec may determine how the outcome is verified. */
  readRecord(record: RunRecord, omitInput?: boolean): Promise<RunRecord>;
  /**
   * Recomputes the spec's input hash with the key that produced `stored`. Omit it if the transform's hashes never
   * change.
   */
  rehashInput?(spec: RunSpec, stored: string): Promise<string | undefined>;
  /** Hides metadata terms from the store. Omit it if the transform keeps no secrets. */
  readonly blindTerms?: BlindTerms;
  /** The IDs of its encryption keys, the current one first. */
  readonly keyIds?: readonly string[];
}

export interface EncryptedStore {
  /** The saver below the encryption. */
  readonly ciphertext: Saver;
  /** The current key comes first. */
  readonly keyIds: readonly string[];
}

/** Returns undefined unless one of the saver's transforms encrypts. */
export function encryptedStoreOf(saver: Saver): EncryptedStore | undefined {
  return (saver as { readonly encryptedStore?: EncryptedStore }).encryptedStore;
}

/** Returns the names of a saver's transforms, outermost first. The list is empty for an unwrapped saver. */
export function transformsOf(saver: Saver): readonly string[] {
  // Avoid `instanceof`, because the saver may come from another copy of this package.
  return "transforms" in saver && Array.isArray(saver.transforms) ? saver.transforms : [];
}
