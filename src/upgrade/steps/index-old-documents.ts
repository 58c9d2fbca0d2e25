/**
 * Adds the index entries of the schedules, webhooks, LangGraph crons and thread records that releases before 0.3 stored. Without them,
 * a schedule would not fire on time, a thread's deletion would miss it, and a temporary thread would never expire.
 */

import { metadataTerms } from "../../run/request/metadata.ts";
import { cachedIdentity } from "../../run/store/cached-identity.ts";
import { documentName } from "../../run/store/collections.ts";
import { indexedSuffix, repairIndexEntries } from "../../run/store/document-index.ts";
import { eachDocumentPage, putIfAbsent, readDocumentVersion } from "../../run/store/document-scans-and-updates.ts";
import { readDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import { schedulePrefix } from "../../run/store/schedule-documents.ts";
import {
  decodeThreadRecord,
  encodeThreadRecord,
  temporaryKey,
  threadRecordPrefix,
} from "../../run/store/thread-record.ts";
import { webhookPrefix } from "../../run/store/webhook-documents.ts";
import type { SearchHit, SearchIndex } from "../../storage/checkpoint/search-index-interface.ts";
import { namespaceKeyPrefix } from "../../storage/long-term-store/item-record.ts";
import { indexedVersionOf, replaceDocument } from "../../storage/retention/collections/declared-documents.ts";
import { eachPage } from "../../util/each-page.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";

const pageSize = 32;
/** Says that this work is done, which saves a read of every thread record. Release 0.8 wrote it after doing the same in the background. */
const marker = { key: "feature/indexed", version: "1", value: new TextEncoder().encode('{"format":1}') } as const;

export const indexOldDocuments: MigrationStep = {
  subject: "unindexed documents",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    const { saver } = context;
    if ((await readDocumentVersion(saver, marker.key)) !== undefined) return;
    const zones = new Set(["", (await cachedIdentity(saver)).zone]);
    const cronPrefixes = [...zones].map((zone) => namespaceKeyPrefix(zone, langgraphTenant, ["crons"]));
    for (const prefix of [schedulePrefix, webhookPrefix, ...cronPrefixes]) yield* scanCollection(context, prefix);
    const index = saver.searchIndex;
    yield* index ? searchThreadRecords(context, index) : scanCollection(context, threadRecordPrefix);
    yield { count: 0, convert: async () => void (await putIfAbsent(saver, marker)) };
  },
};

async function* scanCollection(context: MigrationContext, prefix: string): AsyncGenerator<MigrationPage, void> {
  for await (const page of eachDocumentPage(context.saver, prefix, { limit: pageSize }))
    yield addEntries(context, page);
}

/** Finds the few thread records that need a change without reading the others. */
async function* searchThreadRecords(
  context: MigrationContext,
  index: SearchIndex,
): AsyncGenerator<MigrationPage, void> {
  const { saver, ports } = context;
  const readRecords = async (threadIds: readonly string[]) => {
    const records = await Promise.all(threadIds.map((threadId) => saver.getDocument(threadRecordPrefix + threadId)));
    return records
      .filter((record) => record !== undefined)
      .filter((record) => decodeUnlessCorrupt(record, decodeThreadRecord));
  };

  // The store marks the records that 0.2 indexed without their lists and update times. Writing them again adds those.
  const listOutdated = async (last = "") => (await index.lister?.outdated(last, pageSize)) ?? [];
  for await (const threadIds of eachPage<string>(listOutdated)) {
    const rewrites = (await readRecords(threadIds)).map((record) => {
      const write = encodeThreadRecord(documentName(record.key), decodeThreadRecord(record));
      return () => replaceDocument(saver, record, { ...write, version: ports.ids.next() }, ports.clock.wallMs());
    });
    yield toPage(rewrites);
  }

  // A store copy rebuilds the search index, which removes those marks, but adds no due times.
  const terms = metadataTerms({ [temporaryKey]: true });
  for await (const hits of eachPage<SearchHit>((after) => index.threads({ terms, after, limit: pageSize })))
    yield addEntries(context, await readRecords(hits.map(({ id }) => id)));
}

function addEntries({ saver, ports }: MigrationContext, documents: readonly StoredDocument[]): MigrationPage {
  const versions = documents.filter((document) => decodeUnlessCorrupt(document, lacksEntries)).map(indexedVersionOf);
  return toPage(versions.map((version) => () => repairIndexEntries(saver, version, ports.clock.wallMs())));
}

function lacksEntries(document: StoredDocument): boolean {
  if (document.version.endsWith(indexedSuffix)) return false;
  // This throws for a document that cannot be decoded, in which `indexedVersionOf` would silently find no entries.
  readDocument(document);
  // Old releases expired only temporary threads. A fork or an import carries its source's TTL, and a due time would delete it.
  return !document.key.startsWith(threadRecordPrefix) || decodeThreadRecord(document).metadata[temporaryKey] === true;
}

function toPage(writes: readonly (() => Promise<unknown>)[]): MigrationPage {
  return { count: writes.length, convert: async () => void (await Promise.all(writes.map((write) => write()))) };
}
