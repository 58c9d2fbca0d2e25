/** Reduces an item to hashes of what authorization filters test. */
import { tenantPrefixOf } from "../../run/data-subject.ts";
import { definedEntries } from "../../run/request/check-metadata.ts";
import type { JsonObject } from "../../run/request/json-types.ts";
import { hashJson, listTerms, metadataTerms, termLength } from "../../run/request/metadata.ts";
import { documentName } from "../../run/store/collections.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { type DocumentSummary, hasTerms, packTerms } from "../../run/store/document-summaries.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import { peopleWhoWrote, readCron } from "./item-owners.ts";
import { decodeItemRecord, type ItemRecord } from "./item-record.ts";

export interface ItemSummary extends DocumentSummary {
  readonly expiresAtMs?: number | undefined;
  /** The ID of an assistant or cron of the LangGraph API. */
  readonly id?: string;
  readonly cron?: { readonly user: string | null; readonly threadId: string | null } | undefined;
}

/** Keeps a summary under 40 kB. A field takes three terms, and a list one more for each item. */
const maxTerms = 4_000;

export function summarizeItem(key: string, record: ItemRecord): ItemSummary {
  const { item } = record;
  const tenant = tenantPrefixOf(documentName(key)) ?? "";
  const isApiRecord = tenant === langgraphTenant;
  const writers = [...new Set(peopleWhoWrote(record, tenant))];
  const fields = isApiRecord ? metadataOf(item.value) : { ...item.value, namespace: item.namespace, key: item.key };
  return {
    terms: packTerms([markerTerm("writers", ...writers), ...fieldTerms(fields, writers)]),
    expiresAtMs: item.expiresAtMs,
    ...(isApiRecord && { id: item.key, cron: readCron(key, record) }),
  };
}

export function summarizeItemDocument(document: StoredDocument): ItemSummary {
  return summarizeItem(document.key, decodeItemRecord(document));
}

/** An assistant has its metadata in its current version. */
export function metadataOf(record: object): JsonObject {
  const { current = record } = record as { readonly current?: object };
  return (current as { readonly metadata?: JsonObject }).metadata ?? {};
}

/** Whether the summary has the terms of this field. Otherwise the item lacks it, unless the summary is partial. */
export function coversField(summary: DocumentSummary, name: string): boolean {
  // Asking for two terms makes a collision, which would hide the item, negligible.
  return hasTerms(summary, presenceTerms(name));
}

export function isPartial(summary: DocumentSummary): boolean {
  return hasTerms(summary, [markerTerm("partial")]);
}

export function hasNoWriterExcept(summary: DocumentSummary, person: string): boolean {
  return [markerTerm("writers"), markerTerm("writers", person)].some((term) => hasTerms(summary, [term]));
}

/** Fields that name a writer come first, so that no number of others displaces the owner. */
function fieldTerms(fields: JsonObject, writers: readonly unknown[]): string[] {
  const entries = definedEntries(fields);
  const namesWriter = (value: unknown) => [value].flat().some((item) => writers.includes(item));
  const terms = new Set<string>();
  let isComplete = true;
  for (const [name, value] of new Set([...entries.filter((entry) => namesWriter(entry[1])), ...entries])) {
    const items = Array.isArray(value) ? value : undefined;
    if (terms.size + (items?.length ?? 0) > maxTerms) isComplete = false;
    else
      for (const term of [
        ...presenceTerms(name),
        ...metadataTerms({ [name]: value }),
        ...(items ? listTerms(name, items) : []),
      ])
        terms.add(term);
  }
  return isComplete ? [...terms] : [...terms, markerTerm("partial")];
}

function presenceTerms(name: string): string[] {
  const term = markerTerm("field", name);
  return [term, term.slice(termLength / 2)];
}

function markerTerm(kind: string, ...values: readonly string[]): string {
  return hashJson({ [kind]: values }, termLength);
}
