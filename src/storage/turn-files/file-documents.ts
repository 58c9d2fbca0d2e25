/**
 * The stored form of a thread's files, which are the long strings of its turns. A file is named by the hash of its text, and has one
 * document for each piece. Keys are not encrypted, so the hashes include a random salt, which is.
 */
import type { Owned } from "../../run/owner.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { threadKeyPrefix } from "../../run/store/document-index.ts";
import { eachDocument, readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import {
  type DocumentStore,
  damagedDocument,
  type StoredDocument,
  turnFilePrefix,
} from "../../run/store/document-store-interface.ts";
import { type FileReference, fileTag } from "./file-references.ts";

/** Whose turn has written a document. */
export interface FileAttribution {
  readonly threadId: string;
  readonly owners: readonly Owned[];
  readonly residency?: ResidencyRule | undefined;
}

/** A document has either the thread's `salt`, or the `text` of a piece. */
export interface FileDocument extends FileAttribution {
  readonly atMs: number;
  readonly salt?: string;
  readonly text?: string;
}

const format = 1;
/** Even if JSON escapes every character, a piece stays below the 1 MiB that every saver accepts for an item. */
export const pieceChars = 160_000;
export const concurrentRequests = 8;

export class FileKeys {
  readonly prefix: DocumentKey;
  /** Sorts first and is thus deleted first, so that no new turn reuses files that are being deleted. */
  readonly salt: DocumentKey;

  constructor(threadId: string) {
    this.prefix = threadKeyPrefix(turnFilePrefix, threadId);
    this.salt = `${this.prefix}_salt`;
  }

  piece(name: string, index: number): DocumentKey {
    return `${this.prefix}file.${name}.${index}`;
  }

  /** Returns the version of each of the thread's documents, by key. */
  async listVersions(store: DocumentStore): Promise<Map<string, string>> {
    const versions = new Map<string, string>();
    for await (const { key, version } of eachDocument(store, this.prefix, { omitValues: true }))
      versions.set(key, version);
    return versions;
  }
}

/** Returns undefined if a piece is missing. */
export async function readFileText(
  store: DocumentStore,
  keys: FileKeys,
  { [fileTag]: name, length }: FileReference,
): Promise<string | undefined> {
  const pieces: (string | undefined)[] = [];
  for (let first = 0; first * pieceChars < length; first += concurrentRequests) {
    const count = Math.min(concurrentRequests, Math.ceil(length / pieceChars) - first);
    const reads = Array.from({ length: count }, (_, offset) => store.getDocument(keys.piece(name, first + offset)));
    for (const document of await Promise.all(reads)) pieces.push(document && decodeFileDocument(document).text);
    if (pieces.includes(undefined)) return undefined;
  }
  return pieces.join("");
}

/** Returns undefined for the key of the salt. */
export function parsePieceKey(key: string): { readonly name: string; readonly index: number } | undefined {
  const match = /(?:^|\/)file\.([\da-f]+)\.(\d+)$/.exec(key);
  return match ? { name: match[1]!, index: Number(match[2]) } : undefined;
}

export function encodeFileDocument(document: FileDocument): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format, ...document }));
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeFileDocument(document: StoredDocument): FileDocument {
  const fields = readVersionedDocument(document, format);
  if (
    typeof fields.threadId !== "string" ||
    !Array.isArray(fields.owners) ||
    typeof (fields.text ?? fields.salt) !== "string"
  )
    throw damagedDocument(document.key);
  return fields as unknown as FileDocument;
}

/** Returns a piece for a personal export, under the name that the runs' references have. */
export function toExportedPiece(document: StoredDocument): object | undefined {
  const piece = parsePieceKey(document.key);
  return piece && { file: piece.name, piece: piece.index, text: decodeFileDocument(document).text };
}
