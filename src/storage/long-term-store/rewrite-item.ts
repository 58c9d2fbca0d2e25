/** Saves what a read derives from an item: a later expiry, or its vectors. */

import { AgentmaticError } from "../../errors.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { writeIndexedDocument } from "../../run/store/document-index.ts";
import type { DocumentPut, StoredDocument } from "../../run/store/document-store-interface.ts";
import { writeSummary } from "../../run/store/document-summaries.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { hasSummary, type Partition } from "./item-partitions.ts";
import { encodeItemRecord, type ItemRecord } from "./item-record.ts";
import { summarizeItem } from "./item-summary.ts";
import { encodeVector } from "./item-vectors.ts";
import type { ItemAccess } from "./item-visibility.ts";

interface PlacedVectors {
  readonly inRecord: ItemRecord["vectors"];
  readonly inIndex: Pick<DocumentPut, "embedding" | "extraEmbeddings">;
}

/** Saves what a read has derived, without changing the item's value or owners. A concurrent write or delete wins. */
export async function rewriteItem(
  { clock, ids }: ItemAccess["ports"],
  partition: Partition,
  document: StoredDocument,
  record: ItemRecord,
  inIndex?: PlacedVectors["inIndex"],
): Promise<void> {
  const value = encodeItemRecord(record);
  const write = { key: document.key as DocumentKey, version: ids.next(), expected: document.version, value };
  try {
    const indexing = { fields: {}, previous: {}, nowMs: clock.wallMs() };
    await writeIndexedDocument(partition.saver, { ...write, ...inIndex }, indexing);
    if (hasSummary(partition, record.item))
      await writeSummary(partition.saver, write, summarizeItem(write.key, record), write.expected);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
  }
}

/** A vector reveals much of its text, so it must not reach an encrypted store outside of the item. */
export function placeVectors(saver: Saver, vectors: readonly (readonly number[])[]): PlacedVectors {
  const [embedding = null, ...extraEmbeddings] = saver.searchIndex?.nearest ? vectors : [];
  const inRecord = !embedding && vectors.length > 0 ? vectors.map(encodeVector) : undefined;
  return { inRecord, inIndex: { embedding, extraEmbeddings } };
}
