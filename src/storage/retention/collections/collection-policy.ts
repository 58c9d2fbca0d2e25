/** What a collection declares so that deletion, expiry, erasure and export can handle its documents. */

import type { Owned } from "../../../run/owner.ts";
import type { ResidencyRule } from "../../../run/run-record.ts";
import type { ReadScope } from "../../../run/store/document-index.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";

export type CollectionPolicy = ClusterPolicy | IndexPolicy | OwnedPolicy;

/** Operational state that holds no data of any tenant or person. It is never erased or exported. */
export interface ClusterPolicy {
  readonly owner: "cluster";
}

/** Index entries, which hold only the key of another document and are deleted with it. */
export interface IndexPolicy {
  readonly owner: "document";
}

export interface OwnedPolicy {
  /**
   * How a document leads to its owner. Its name is the ID of a `run` or `thread`, or starts with its `tenant`. With
   * `reference`, the name says nothing, and `describe` returns the thread. With `history`, it does so too, but the key starts
   * with `threadKeyPrefix`: the thread's runs share many documents, which go with those runs.
   */
  readonly owner: "run" | "thread" | "tenant" | "reference" | "history";
  /**
   * What deleting its thread does to a document. Use `before-thread` for anything that could start a run, and for the
   * documents of runs, whose IDs are unknown afterwards. Erasure also deletes the documents that are kept.
   */
  readonly deletion: "before-thread" | "after-thread" | "keep";
  /** Whether thread expiry deletes a document whose run or thread is gone, once its `usedAtMs` is older than the TTL. */
  readonly expiry: "with-owner" | "keep";
  /** How a personal export shows a document. Use `omit`, or read undefined, only if it holds nothing but IDs, times and counts. */
  readonly export: "omit" | { readonly type: string; read(document: StoredDocument, reader: ExportReader): unknown };
  /** Throws `DataLoss` if the document is corrupt. */
  readonly describe: (document: StoredDocument) => DocumentFacts;
  /** For a document whose parts have different owners: returns its value with only the kept parts, if there are any. */
  readonly filter?: (document: StoredDocument, keeps: (owner: Owned) => boolean) => Uint8Array | undefined;
  /** Deletes the documents that only these runs need. */
  readonly deleteOfRuns?: (saver: Saver, threadId: string, runIds: readonly string[]) => Promise<void>;
  /** Set if a new run may need these documents while its thread is being deleted. Only `deleteOfRuns` then deletes them. */
  readonly isReusable?: true;
}

/** Filters the parts of a record that may hold credentials. */
export interface ExportReader {
  readonly saver: Saver;
  /** Takes the context or config that these owners submitted. */
  showContext(owners: readonly Owned[], context: unknown): unknown;
  showUrl(url: unknown): unknown;
  /** Throws `ResidencyViolation` if the reader is outside the rule of a part of the record. */
  checkRule?(rule: ResidencyRule | undefined): Promise<void>;
}

/** What a document says about itself, beyond its name. */
export interface DocumentFacts {
  readonly threadId?: string | undefined;
  /** See `IndexFields`. */
  readonly linkOrder?: string | undefined;
  /** When `DueDocuments` should handle it. Write such a document with `replaceDocument`, which indexes it. */
  readonly dueMs?: number | undefined;
  /** Whose data it holds, besides the owners of its run or thread. */
  readonly owners?: readonly Owned[] | undefined;
  /** Stands in for `owners` where names must not be stored. See `hashSubjectKey`. */
  readonly subjectHashes?: readonly string[] | undefined;
  /** Set if `owners` is incomplete. Every erasure then reports the document for review. */
  readonly hasUnlistedOwners?: boolean | undefined;
  /** Its own residency rule, besides that of its thread. */
  readonly residency?: ResidencyRule | undefined;
  /** Set if a background job must know its rules before loading it. */
  readonly scope?: ReadScope | undefined;
  /** When it was last used. */
  readonly usedAtMs?: number | undefined;
  /** Set if it will start a run. Neither the document nor its thread expires until then. */
  readonly isPendingWork?: boolean | undefined;
}

export function isOwnedPolicy(policy: CollectionPolicy): policy is OwnedPolicy {
  return policy.owner !== "cluster" && policy.owner !== "document";
}

/** Whether a document is old enough to expire. */
export function isUnusedSince({ usedAtMs = 0, isPendingWork }: DocumentFacts, sinceMs: number): boolean {
  return !isPendingWork && usedAtMs < sinceMs;
}
