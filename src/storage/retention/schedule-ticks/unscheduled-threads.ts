/**
 * Reveals that a thread was deleted, or a person erased, while a coordinator was submitting their scheduled run.
 *
 * A store cannot admit a run on condition that its schedule still exists. A deletion therefore writes a marker after it has
 * removed the schedules and before its commit point, and the run records the markers that it saw while its schedule existed.
 * Deleting a scheduled run leaves a marker too, because only the run's record kept its tick from being submitted again.
 * The store's own `deleteThread` writes none, so a further marker names the one admission of each tick that may start.
 * A marker holds only hashes, a random ID and a time.
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { mayBeScheduledRunId, scheduledRunId } from "../../../run/api/normalize-scheduled-run.ts";
import { hashSubjectKey, keysOfOwner, tenantPrefixOf } from "../../../run/data-subject.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { type DeletionMarkers, isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { type DocumentKey, documentName, writeDocument } from "../../../run/store/collections.ts";
import { storeOf, zoneStores } from "../../../run/store/document-index.ts";
import {
  deleteIfUnchanged,
  isUnreadable,
  readDocumentVersion,
  readVersionedDocument,
  retryOnConflict,
  sweepDocuments,
} from "../../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import { schedulePrefix } from "../../../run/store/schedule-documents.ts";
import { mayRollBack } from "../../checkpoint/read/may-roll-back.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { factsOf, findDocument } from "../collections/declared-documents.ts";
import { deleteOrphanedTickRecords } from "./orphaned-tick-records.ts";

type MarkerPorts = Pick<Ports, "clock" | "ids">;

const prefix = "unscheduled/";
/** Exists while a store's schedules fire. Without it, deletions write no markers. */
const activityKey = `${prefix}active` as const;
const tickPrefix = `${prefix}tick-` as const;
/** A tick's marker has only its run's time at first. Its lifetime starts when a sweep finds it. */
const undatedVersion = "deleted";
const startedPrefix = "started-";
const format = 1;
const hashDigits = 32;
const activityRefreshMs = 60 * 60 * 1000;
/** Far longer than another coordinator takes to adopt a run. */
const markerLifetimeMs = 24 * 60 * 60 * 1000;

/** Returns the markers to store with the schedule's due run, or undefined if the schedule has changed or gone. */
export async function readDeletionMarkers(
  saver: Saver,
  schedule: StoredDocument,
  tickId: string,
  ports: MarkerPorts,
): Promise<DeletionMarkers | undefined> {
  const scheduleId = documentName(schedule.key);
  const store = storeOf(saver, scheduleId);
  const { dueMs = 0, threadId = scheduledRunId(scheduleId, dueMs), owners = [] } = factsOf(schedule);
  await recordActivity(store, ports);
  // Erasing a tenant covers every ID with its prefix, unless a person has the same name.
  const tenants = [scheduleId, threadId]
    .flatMap((id) => tenantPrefixOf(id) ?? [])
    .filter((name) => !owners.some(({ user }) => user === name));
  const subjects = [...owners, ...tenants.map((tenant) => ({ tenant }))].flatMap((owner) =>
    keysOfOwner(owner, threadId),
  );
  const keys = [...new Set([tickKey(tickId), threadKey(threadId), ...subjects.map(subjectKey)])];
  const versions = await Promise.all(keys.map(async (key) => [key, (await readDocumentVersion(store, key)) ?? null]));
  // If the schedule is still there, its deletion has yet to write a marker.
  return (await readDocumentVersion(store, schedule.key)) === schedule.version
    ? Object.fromEntries(versions)
    : undefined;
}

/** A one-off schedule that is stored again is new work. A cron schedule keeps its due tick, whose ID is just the run ID. */
export function oneOffTickId(runId: string, schedule: StoredDocument): string {
  return `${runId} ${schedule.version}`;
}

/** Whether the tick with these markers has had a run already, which has been deleted since. */
export function isDeletedTick(markers: DeletionMarkers, tickId: string): boolean {
  return markers[tickKey(tickId)] !== null;
}

/**
 * Tells the admissions of one tick apart, which share a run ID. The tick's marker is absent at any admission, so the run records a
 * random version for it. That means the same as null: a marker that appears has changed.
 */
export function withAdmissionId(markers: DeletionMarkers, tickId: string, { ids }: MarkerPorts): DeletionMarkers {
  return { ...markers, [tickKey(tickId)]: ids.next() };
}

/** Whether the tick has had a run that the store's own `deleteThread` has removed. */
export async function isStartedTickGone(saver: Saver, schedule: StoredDocument, tickId: string): Promise<boolean> {
  const runId = dueRunId(schedule);
  const version = await readDocumentVersion(storeOf(saver, runId), startedKey(tickKey(tickId)));
  return isStarted(version) && !(await saver.getRun(runId));
}

/**
 * Call this before dispatching a scheduled run. A marker that outlived its run in a failover would drop the tick (P32). The
 * coordinator therefore writes a pending version, looks for the run again, and then replaces that version.
 */
export async function markTickStarted(saver: Saver, run: RunRecord, ports: MarkerPorts): Promise<void> {
  const tick = tickKeyOf(run);
  if (!tick || run.state.claimSeq !== null) return;
  const store = storeOf(saver, run.spec.runId);
  const marker = { key: startedKey(tick), value: encodeMarker(ports.clock.wallMs()) };
  const admissionId = admissionIdOf(run);
  await retryOnConflict(async () => {
    let expected = (await readDocumentVersion(store, marker.key)) ?? null;
    if (isStarted(expected)) return;
    if (mayRollBack(store)) {
      if (!expected?.startsWith(`${admissionId}-`)) {
        const version = `${admissionId}-${ports.ids.next()}`;
        await writeDocument(store, { ...marker, version, expected });
        expected = version;
      }
      const current = await saver.getRun(run.spec.runId);
      if (!current || admissionIdOf(current) !== admissionId) return;
    }
    await writeDocument(store, { ...marker, version: startedPrefix + admissionId, expected });
  });
}

/** Call this before deleting any run. It does nothing unless the run is a finished tick of a schedule. */
export async function markTickDeleted(saver: Saver, runId: string): Promise<void> {
  if (!mayBeScheduledRunId(runId)) return;
  try {
    const run = await saver.getRun(runId);
    const key = run && tickKeyOf(run);
    if (!run || !key || !isTerminal(run.state.status)) return;
    const marker = { key, value: encodeMarker(run.spec.createdAtMs), version: undatedVersion, expected: null };
    await writeDocument(storeOf(saver, runId), marker);
  } catch (thrown) {
    // A run must be deleted even if it cannot be decrypted. After a conflict, the marker exists.
    if (!isUnreadable(thrown) && !AgentmaticError.is(thrown, "Conflict")) throw thrown;
  }
}

/**
 * Whether this is a scheduled run that has not started, and whose thread or owner was deleted after it became due. That includes
 * the deletion of an earlier run of its tick.
 */
export async function isLateTick(saver: Saver, run: RunRecord): Promise<boolean> {
  const { spec, state } = run;
  if (!spec.deletionMarkers || state.claimSeq !== null) return false;
  const changes = Object.entries(spec.deletionMarkers).map(async ([key, seen]) => {
    const version = await readDocumentVersion(storeOf(saver, spec.threadId), key);
    return version !== undefined && version !== seen;
  });
  return (await Promise.all([...changes, hasOtherAdmissionStarted(saver, run)])).includes(true);
}

async function hasOtherAdmissionStarted(saver: Saver, run: RunRecord): Promise<boolean> {
  const tick = tickKeyOf(run);
  const version = tick && (await readDocumentVersion(storeOf(saver, run.spec.runId), startedKey(tick)));
  return isStarted(version) && version !== startedPrefix + admissionIdOf(run);
}

/** Call this after deleting the thread's schedules. */
export async function markThreadUnscheduled(saver: Saver, threadId: string, ports: MarkerPorts): Promise<void> {
  await markIfActive(storeOf(saver, threadId), [threadKey(threadId)], ports);
}

/** Call this after erasing the subject's schedules. Returns false if none can have been firing. */
export async function markSubjectUnscheduled(
  saver: Saver,
  subjectKeys: readonly string[],
  ports: MarkerPorts,
): Promise<boolean> {
  const marking = zoneStores(saver).map((store) =>
    markIfActive(store, subjectKeys.map(subjectKey), ports, subjectKeys.map(hashSubjectKey)),
  );
  return (await Promise.all(marking)).includes(true);
}

export async function expireUnscheduledMarkers(saver: Saver, nowMs: number): Promise<void> {
  for (const store of zoneStores(saver)) {
    let pendingTicks: Promise<Set<string>> | undefined;
    const isNeeded = async ({ key }: StoredDocument) => {
      if (!key.startsWith(tickPrefix)) return false;
      pendingTicks ??= readPendingTickKeys(store);
      return (await pendingTicks).has(key);
    };
    const erasures: StoredDocument[] = [];
    await sweepDocuments(store, prefix, async (marker) => {
      if (marker.version === undatedVersion) return await dateMarker(store, marker.key as DocumentKey, nowMs);
      const { atMs, subjectHashes } = decodeMarker(marker);
      if (atMs >= nowMs - markerLifetimeMs || (await isNeeded(marker))) return;
      if (subjectHashes.length > 0) erasures.push(marker);
      else await deleteIfUnchanged(store, marker);
    });
    if (erasures.length === 0) continue;
    await deleteOrphanedTickRecords(
      store,
      new Set(erasures.flatMap((marker) => decodeMarker(marker).subjectHashes)),
      nowMs,
    );
    for (const marker of erasures) await deleteIfUnchanged(store, marker);
  }
}

/** Returns the marker keys of each schedule's next tick. Such a marker must outlast any outage of the coordinators. */
async function readPendingTickKeys(store: Saver): Promise<Set<string>> {
  const keys = new Set<string>();
  await sweepDocuments(store, schedulePrefix, async (schedule) => {
    for (const key of dueTickKeys(schedule)) keys.add(key).add(startedKey(key));
  });
  return keys;
}

async function dateMarker(store: Saver, key: DocumentKey, nowMs: number): Promise<void> {
  try {
    await writeDocument(store, { key, value: encodeMarker(nowMs), version: "dated", expected: undatedVersion });
  } catch (thrown) {
    // Another sweep has dated it.
    if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
  }
}

function recordActivity(store: Saver, ports: MarkerPorts): Promise<void> {
  return retryOnConflict(async () => {
    const marker = await findDocument(store, activityKey);
    if (marker && decodeMarker(marker).atMs >= ports.clock.wallMs() - activityRefreshMs) return;
    await writeMarker(store, activityKey, marker?.version, ports);
  });
}

async function markIfActive(
  store: Saver,
  keys: readonly DocumentKey[],
  ports: MarkerPorts,
  subjectHashes?: readonly string[],
): Promise<boolean> {
  if ((await readDocumentVersion(store, activityKey)) === undefined) return false;
  for (const key of keys)
    await retryOnConflict(async () =>
      writeMarker(store, key, await readDocumentVersion(store, key), ports, subjectHashes),
    );
  return true;
}

function writeMarker(
  store: Saver,
  key: DocumentKey,
  previous: string | undefined,
  { clock, ids }: MarkerPorts,
  subjectHashes?: readonly string[],
): Promise<void> {
  const value = encodeMarker(clock.wallMs(), subjectHashes);
  return writeDocument(store, { key, value, version: ids.next(), expected: previous ?? null });
}

/** An erasure's marker has the hashes by which audit records name its subject. */
function encodeMarker(atMs: number, subjectHashes?: readonly string[]): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format, atMs, subjectHashes }));
}

/** An unreadable marker counts as old. */
function decodeMarker(marker: StoredDocument): { readonly atMs: number; readonly subjectHashes: readonly string[] } {
  try {
    const { atMs, subjectHashes } = readVersionedDocument(marker, format);
    return { atMs: Number(atMs), subjectHashes: Array.isArray(subjectHashes) ? subjectHashes : [] };
  } catch (thrown) {
    if (isUnreadable(thrown)) return { atMs: 0, subjectHashes: [] };
    throw thrown;
  }
}

function dueRunId(schedule: StoredDocument): string {
  return scheduledRunId(documentName(schedule.key), factsOf(schedule).dueMs ?? 0);
}

/** Returns the key of the schedule's next tick, both as a cron and as a one-off schedule. */
function dueTickKeys(schedule: StoredDocument): DocumentKey[] {
  const runId = dueRunId(schedule);
  return [tickKey(runId), tickKey(oneOffTickId(runId, schedule))];
}

function tickKeyOf({ spec }: RunRecord): DocumentKey | undefined {
  return Object.keys(spec.deletionMarkers ?? {}).find((key): key is DocumentKey => key.startsWith(tickPrefix));
}

/** A run that release 0.3 admitted has only its time. */
function admissionIdOf(run: RunRecord): string {
  const tick = tickKeyOf(run);
  return (tick && run.spec.deletionMarkers?.[tick]) ?? String(run.spec.createdAtMs);
}

function isStarted(markerVersion: string | null | undefined): boolean {
  return markerVersion?.startsWith(startedPrefix) === true;
}

/** This key is not among a run's markers, whose changes cancel it. */
function startedKey(key: DocumentKey): DocumentKey {
  return `${key}-started` as DocumentKey;
}

function tickKey(tickId: string): DocumentKey {
  return `${tickPrefix}${hashJson(tickId, hashDigits)}`;
}

function threadKey(threadId: string): DocumentKey {
  return `${prefix}${hashJson({ threadId }, hashDigits)}`;
}

function subjectKey(subject: string): DocumentKey {
  return `${prefix}${hashJson({ subject }, hashDigits)}`;
}
