/**
 * The keys and values of the `child/` collection. A log is the documents `child/THREAD_HASH/RUN_HASH/NUMBER`, of which the first
 * only names the parent. A value is a line of JSON, followed by a list of entries or by part of a large payload.
 */
import { deriveRunId } from "../../../run/derived-ids/derive-run-id.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import type { ParentRef } from "../../../run/run-record.ts";
import type { DocumentKey } from "../../../run/store/collections.ts";
import { readVersionedDocument } from "../../../run/store/document-scans-and-updates.ts";
import { damagedDocument, type StoredDocument } from "../../../run/store/document-store-interface.ts";

export const childPrefix = "child/";
/** Leaves room for the first line. */
export const maxBodyBytes = 63_000;
/** Format 1 is the same, but never has a `ctx.submit`. */
const format = 2;
const newline = 10;
/** Leaves room for the suffixes of the child and of the IDs that are derived from it. */
const maxParentIdBytes = 170;

export function threadKeyPrefix(threadId: string): DocumentKey {
  return `${childPrefix}${zoned(zoneOf(threadId), hashJson(threadId, 32))}/`;
}

/** Starts the keys of a log's segments and payloads. */
export function logKeyPrefix({ threadId, runId }: ParentRef): DocumentKey {
  return `${threadKeyPrefix(threadId)}${hashJson(runId, 16)}`;
}

/** A child's run and thread have this ID followed by its index. It keeps the zone and tenant of the parent's thread. */
export function childIdPrefix({ threadId, runId }: ParentRef): string {
  return deriveRunId(threadId, `~c${hashJson(runId, 12)}-`, maxParentIdBytes);
}

/** Links a segment to the one before it. Absent in segments stored before release 0.4. */
export interface SegmentLink {
  readonly id?: string | undefined;
  /** The `id` of the previous segment, if that has one. */
  readonly after?: string | undefined;
}

export function encodeChildDocument({ threadId, runId }: ParentRef, body: Uint8Array, link?: SegmentLink): Uint8Array {
  const line = new TextEncoder().encode(`${JSON.stringify({ format, threadId, runId, ...link })}\n`);
  const value = new Uint8Array(line.length + body.length);
  value.set(line);
  value.set(body, line.length);
  return value;
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeChildDocument(document: StoredDocument): {
  readonly parent: ParentRef;
  readonly link: SegmentLink;
  readonly body: Uint8Array;
} {
  const bodyStart = document.value.indexOf(newline) + 1;
  const { threadId, runId, id, after } = readVersionedDocument(
    { ...document, value: document.value.subarray(0, bodyStart) },
    format,
  );
  if (typeof threadId !== "string" || typeof runId !== "string") throw damagedDocument(document.key);
  return { parent: { threadId, runId }, link: { id, after } as SegmentLink, body: document.value.subarray(bodyStart) };
}
