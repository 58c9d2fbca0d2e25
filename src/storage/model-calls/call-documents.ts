/**
 * The stored form of a thread's captured model calls. Each call is a small document that refers to parts, which are named by
 * the hash of their content. A message is therefore stored once, however many prompts repeat it.
 *
 * Keys are not encrypted, so the hashes include a random salt, which is.
 */
import type { Owned } from "../../run/owner.ts";
import { hashJson } from "../../run/request/metadata.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { threadKeyPrefix } from "../../run/store/document-index.ts";
import { readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import { damagedDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";

/** Who wrote a document, and when. */
export interface Attribution {
  readonly threadId: string;
  readonly runId: string;
  readonly owners: readonly Owned[];
  readonly residency?: ResidencyRule | undefined;
  readonly atMs: number;
}

/** The sections of a call. The text of each is JSON Lines. */
export type Sections<T> = Readonly<Record<"prompt" | "tools" | "details", T>>;

/** A document has exactly one of these fields. */
export interface CallContent {
  readonly salt?: string;
  /** A call: the IDs of each section's parts. */
  readonly sections?: Sections<readonly string[]>;
  /** A part that joins other parts. */
  readonly parts?: readonly string[];
  /** A part that holds a line, or a slice of a long one. */
  readonly text?: string;
}

export type CallDocument = Attribution & CallContent;

const format = 1;
export const hashDigits = 24;

export class CallKeys {
  readonly prefix: DocumentKey;
  /** Sorts first and is thus deleted first, so that no new call refers to parts that are being deleted. */
  readonly salt: DocumentKey;

  constructor(threadId: string) {
    this.prefix = threadKeyPrefix("modelcall/", threadId);
    this.salt = `${this.prefix}_salt`;
  }

  call(runId: string, callId: string): DocumentKey {
    return `${this.prefix}call.${hashJson([runId, callId], hashDigits)}`;
  }

  part(id: string): DocumentKey {
    return `${this.prefix}part.${id}`;
  }
}

export function encodeCallDocument(document: CallDocument): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format, ...document }));
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeCallDocument(document: StoredDocument): CallDocument {
  const fields = readVersionedDocument(document, format);
  if (typeof fields.threadId !== "string" || !Array.isArray(fields.owners)) throw damagedDocument(document.key);
  return fields as unknown as CallDocument;
}

/** Returns the content for a personal export, or undefined if the document holds only hashes. */
export function toReadableContent(document: StoredDocument): object | undefined {
  const { runId, atMs, text } = decodeCallDocument(document);
  if (text === undefined) return undefined;
  const origin = { runId, capturedAt: new Date(atMs) };
  try {
    return { ...origin, content: JSON.parse(text) };
  } catch {
    return { ...origin, excerpt: text };
  }
}
