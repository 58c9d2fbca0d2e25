/**
 * Finds the assistants or crons that an authorization filter allows, without loading other users' records. It lists only
 * keys and versions, and remembers each version's metadata. Nothing is stored, so it also covers older replicas' writes.
 */
import { decodeItemRecord } from "../long-term-store/item-record.ts";
import { rethrowAsServiceError } from "../run/errors/transient-store-errors.ts";
import type { JsonObject } from "../run/request/json-types.ts";
import { eachDocument } from "../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../run/store/document-store-interface.ts";
import { type AuthFilter, matchesFilter } from "./request/metadata-filters.ts";

interface Summary {
  readonly version: string;
  readonly id: string;
  /** The record's shortest metadata fields, as JSON. */
  readonly metadata: string;
  readonly isComplete: boolean;
}

const maxSummaries = 50_000;
const maxMetadataChars = 512;

export class RecordIndex {
  readonly #documents: DocumentStore;
  /** By document key, oldest first. */
  readonly #summaries: Map<string, Summary> = new Map();

  constructor(documents: DocumentStore) {
    this.#documents = documents;
  }

  /** Yields the IDs of the records that may match. The caller must check each record that it loads. */
  async *find(keyPrefix: string, filter: AuthFilter): AsyncGenerator<string, void> {
    try {
      for await (const { key, version } of eachDocument(this.#documents, keyPrefix, { omitValues: true })) {
        if (this.#summaries.get(key)?.version !== version) await this.refresh(key);
        const summary = this.#summaries.get(key);
        if (summary && mayMatch(summary, filter)) yield summary.id;
      }
    } catch (thrown) {
      rethrowAsServiceError(thrown);
    }
  }

  /** Reads one record's metadata. */
  async refresh(key: string): Promise<void> {
    const document = await this.#documents.getDocument(key);
    this.#summaries.delete(key);
    if (!document) return;
    const { item } = decodeItemRecord(document);
    this.#summaries.set(key, { version: document.version, id: item.key, ...summarize(metadataOf(item.value)) });
    if (this.#summaries.size > maxSummaries) this.#summaries.delete(this.#summaries.keys().next().value!);
  }
}

/** An assistant has its metadata in its current version. */
export function metadataOf(record: object): JsonObject {
  const { current = record } = record as { readonly current?: object };
  return (current as { readonly metadata?: JsonObject }).metadata ?? {};
}

function summarize(metadata: JsonObject): Pick<Summary, "metadata" | "isComplete"> {
  const fields = Object.entries(metadata).map(([name, value]) => `${JSON.stringify(name)}:${JSON.stringify(value)}`);
  const kept: string[] = [];
  let length = 0;
  for (const field of fields.sort((a, b) => a.length - b.length)) {
    length += field.length;
    if (length <= maxMetadataChars) kept.push(field);
  }
  return { metadata: `{${kept.join()}}`, isComplete: kept.length === fields.length };
}

function mayMatch(summary: Summary, filter: AuthFilter): boolean {
  const metadata = JSON.parse(summary.metadata) as JsonObject;
  const known = Object.entries(filter).filter(([name]) => summary.isComplete || Object.hasOwn(metadata, name));
  return matchesFilter(metadata, Object.fromEntries(known));
}
