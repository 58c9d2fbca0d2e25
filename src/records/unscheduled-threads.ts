/**
 * Tells a coordinator that is submitting a scheduled run that the thread was deleted meanwhile. A deletion writes the marker
 * after it has removed the schedules and before its commit point. A marker holds only a hash and a time.
 */
import type { Ports } from "../ports.ts";
import { zoned, zoneOf } from "../run/ids.ts";
import { hashJson } from "../run/request/metadata.ts";
import { type DocumentKey, writeDocument } from "../run/store/collections.ts";
import {
  deleteIfUnchanged,
  readDocumentVersion,
  readVersionedDocument,
  retryOnConflict,
  sweepDocuments,
} from "../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../run/store/document-store-interface.ts";

const prefix = "unscheduled/";
const format = 1;
const hashDigits = 32;
/** Far longer than a submission takes. */
const markerLifetimeMs = 60 * 60 * 1000;
const maxClockSkewMs = 60_000;

/** Whether some coordinator may be submitting the run that is due at this time. */
export function mayBeFiring(dueMs: number | undefined, nowMs: number): dueMs is number {
  return dueMs !== undefined && dueMs <= nowMs + maxClockSkewMs;
}

/** Every coordinator submits each tick, so a slow one may repeat a scheduled run that has already ended. */
export function isRecentTick(runId: string, nowMs: number): boolean {
  return Date.parse(/@([\d-]+T[\d:.]+Z)$/.exec(runId)?.[1] ?? "") > nowMs - markerLifetimeMs;
}

/** `id` is that of a deleted thread, or of the due run of an erased schedule, whose thread may be someone else's. */
export function markUnscheduled(
  store: DocumentStore,
  id: string,
  { clock, ids }: Pick<Ports, "clock" | "ids">,
): Promise<void> {
  const key = keyOf(id);
  const value = new TextEncoder().encode(JSON.stringify({ format, atMs: clock.wallMs() }));
  return retryOnConflict(async () =>
    writeDocument(store, {
      key,
      value,
      version: ids.next(),
      expected: (await readDocumentVersion(store, key)) ?? null,
    }),
  );
}

/** Returns a value that each deletion changes. */
export function readUnscheduledVersion(store: DocumentStore, id: string): Promise<string | undefined> {
  return readDocumentVersion(store, keyOf(id));
}

export function expireUnscheduledMarkers(store: DocumentStore, nowMs: number): Promise<void> {
  return sweepDocuments(store, prefix, async (marker) => {
    if (Number(readVersionedDocument(marker, format).atMs) < nowMs - markerLifetimeMs)
      await deleteIfUnchanged(store, marker);
  });
}

function keyOf(id: string): DocumentKey {
  return `${prefix}${zoned(zoneOf(id), hashJson(id, hashDigits))}`;
}
