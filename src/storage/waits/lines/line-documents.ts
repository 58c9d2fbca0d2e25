/**
 * The stored form of a line: a head with the runs that hold its permits, an entry for each run that waits, and reminders. They hold
 * only IDs, hashes and times, so a process in any region may work on them.
 */

import type { Ids } from "../../../ports.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { keyOf, type Place, type Priority, priorities, type RunState } from "../../../run/run-record.ts";
import type { SpecSummary } from "../../../run/run-summary.ts";
import type { DocumentKey, DocumentWrite } from "../../../run/store/collections.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import {
  deleteByKey,
  deleteIfUnchanged,
  eachDocumentPage,
  readVersionedDocument,
} from "../../../run/store/document-scans-and-updates.ts";
import {
  type DocumentStore,
  headPrefix,
  maxDocumentsPerQuery,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";
import { sortableTime } from "../../../run/store/timer-documents.ts";

export interface LineHead {
  /** The limit of the run that got the last permit. */
  readonly limit: number;
  /** The run IDs of the holders, oldest first. */
  readonly holders: readonly string[];
  /** Set on a key's line, in which no run can start while another holds the permit. */
  readonly isKey?: true | undefined;
  /** Set while a key's holder may not be stored yet. */
  readonly reservedUntilMs?: number | undefined;
  /** The run that `join` has started behind a holder that is ending. It may not be stored until its reservation lapses. */
  readonly successor?: { readonly id: string; readonly reservedUntilMs: number } | undefined;
  readonly rotation?: Rotation | undefined;
}

/** A head as it is stored. Its `holders` are only those that follow the pages. */
interface HeadDocument extends LineHead {
  readonly pageIds?: readonly string[] | undefined;
}

export interface HolderPage {
  readonly id: string;
  readonly holders: readonly string[];
}

/** One version of a line's head, with all of its holders. */
export interface StoredHead {
  /** Null if the line has no holders. */
  readonly version: string | null;
  readonly head: LineHead;
  readonly pages: readonly HolderPage[];
}

/** The scheduling state of a limit's line. Both lists are indexed by priority. */
export interface Rotation {
  /** How long each priority has to wait, in grants to the highest one. */
  readonly delays: readonly number[];
  /** The group that got each priority's last permit. */
  readonly groups: readonly string[];
}

export interface LineEntry extends Pick<Place, "limit" | "position" | "ancestors"> {
  readonly key: DocumentKey;
  /** The run's ID. */
  readonly id: string;
  /** Set on the placeholder of a run that is being retried. Until this time, neither it nor any entry behind it gets the key. */
  readonly blocksUntilMs?: number;
}

/** A scheduled request to inspect a line's holders (by default all of them), or to resume, replace or lend a permit to a waiting run. */
export type Reminder =
  | { readonly line: string; readonly holders?: readonly string[] | undefined }
  | {
      readonly runId: string;
      readonly replaces?: Replaces | undefined;
      readonly replacedBy?: string | undefined;
      readonly lender?: string;
      /** Makes the reminder a mere note that a task of the run waits for this other run. */
      readonly awaits?: string;
    };

export type Replaces = NonNullable<Place["replaces"]>;

export const entryPrefix = "inline/";
export const reminderPrefix = "linecheck/";
/** Entries, pages and reminders never change, so any process can repeat a write or a deletion. */
const onlyVersion = "1";
/** How long work on a line is left to the process that has begun it. */
export const reminderDelayMs = 10_000;
/** The only group of a key's line. */
export const keyGroup = "k";
/** The descendants of a limit's holders come first, in one group for each set of ancestors. */
export const descendantClass = "0";
const format = 1;
const positionDigits = 19;
const encoder = new TextEncoder();

export function headKey(line: string): DocumentKey {
  return `${headPrefix}${line}`;
}

export function entriesOf(line: string): DocumentKey {
  return `${entryPrefix}${line}/`;
}

/** The groups of one priority start with this character. */
export function classOf(priority: Priority): string {
  return String(priorities.indexOf(priority) + 1);
}

export function queueGroup(spec: SpecSummary, priority: Priority = spec.priority ?? "normal"): string {
  return classOf(priority) + hashJson(keyOf(spec), 12);
}

export function groupOf(entryKey: string): string {
  return entryKey.split("/").at(-2)!;
}

export function sortablePosition(position: number): string {
  return String(position).padStart(positionDigits, "0");
}

/**
 * The key follows from the record, so that cancellation and deletion can find the entry. It changes with each wake-up, so that a
 * stalled process which has granted the run a permit cannot delete its next entry.
 *
 * @param state Omit it only for a run that has never woken.
 */
export function entryOf(
  spec: SpecSummary,
  { line, limit, position, ancestors, isKey }: Place,
  state?: Pick<RunState, "woken">,
): LineEntry {
  const name = hashJson(state?.woken ? [spec.runId, state.woken.attempt] : spec.runId, 12);
  const group = isKey ? keyGroup : ancestors ? descendantClass + hashJson([...ancestors], 12) : queueGroup(spec);
  const key: DocumentKey = `${entriesOf(line)}${group}/${sortablePosition(position)}-${name}`;
  return { key, id: spec.runId, limit, position, ...(ancestors && { ancestors }) };
}

export function encodeEntry({ key, ...fields }: LineEntry): DocumentWrite {
  return { key, version: onlyVersion, expected: null, value: encode(fields) };
}

export function decodeEntry(document: StoredDocument): LineEntry {
  return { ...decode<LineEntry>(document), key: document.key as DocumentKey };
}

/** Lists a key's entries in order. Do not use it for a limit, whose backlog has no bound. */
export async function listEntries(store: DocumentStore, line: string, after?: string): Promise<LineEntry[]> {
  const entries: LineEntry[] = [];
  const options = { limit: maxDocumentsPerQuery, ...(after && { after }) };
  for await (const page of eachDocumentPage(storeOf(store, line), entriesOf(line), options))
    entries.push(...page.map(decodeEntry));
  return entries;
}

/** Iterates over a line's entries in the order of their keys, except those of its holders. */
export async function* eachWaitingEntry(
  store: DocumentStore,
  line: string,
  after?: string,
): AsyncGenerator<LineEntry, void> {
  const holders = new Set(await readHolders(store, line));
  const options = { limit: maxDocumentsPerQuery, ...(after && { after }) };
  for await (const page of eachDocumentPage(storeOf(store, line), entriesOf(line), options))
    yield* page.map(decodeEntry).filter(({ id }) => !holders.has(id));
}

export async function hasEntries(store: DocumentStore, line: string): Promise<boolean> {
  const within = entriesOf(line);
  const [first] = await storeOf(store, line).listDocuments({ prefix: entryPrefix, within, after: within, limit: 1 });
  return first?.key.startsWith(within) === true;
}

/** Whether any run waits in any line of the zone that has this ID. */
export async function hasEntriesInZone(store: DocumentStore, id: string): Promise<boolean> {
  const found = await storeOf(store, id).listDocuments({ prefix: entryPrefix, limit: 1, strict: false });
  return found.length > 0;
}

export function encodeHead(line: string, head: HeadDocument, expected: string | null, ids: Ids): DocumentWrite {
  return { key: headKey(line), version: ids.next(), expected, value: encode(head) };
}

export function pageKey(line: string, id: string): DocumentKey {
  return `linepage/${line}/${id}`;
}

export function encodePage(line: string, { id, holders }: HolderPage): DocumentWrite {
  return { key: pageKey(line, id), version: onlyVersion, expected: null, value: encode({ holders }) };
}

/** @param known An earlier version, whose pages are not read again. */
export async function readHead(store: DocumentStore, line: string, known?: StoredHead): Promise<StoredHead> {
  return await loadHead(store, line, await store.getDocument(headKey(line)), known);
}

/** Adds the holders of its pages to a head that the caller has read. */
export async function loadHead(
  store: DocumentStore,
  line: string,
  document: StoredDocument | undefined,
  known?: StoredHead,
): Promise<StoredHead> {
  if (!document) return { version: null, head: { limit: 0, holders: [] }, pages: [] };
  if (document.version === known?.version) return known;
  const { pageIds = [], ...fields } = decode<HeadDocument>(document);
  const readPage = async (id: string) => {
    const page = await store.getDocument(pageKey(line, id));
    return page ? { id, holders: decode<HolderPage>(page).holders } : [];
  };
  const found = pageIds.map((id) => known?.pages.find((page) => page.id === id) ?? readPage(id));
  const pages = (await Promise.all(found)).flat();
  const head = { ...fields, holders: [...pages, fields].flatMap(({ holders }) => holders) };
  const loaded = { version: document.version, head, pages };
  // A newer head has replaced the missing page. If there is none, a failover has lost the page, and its permits with it (P32).
  return pages.length < pageIds.length ? await readHead(store, line, loaded) : loaded;
}

export async function readHolders(store: DocumentStore, line: string): Promise<readonly string[]> {
  return (await readHead(store, line)).head.holders;
}

/** Returns the key prefix of the reminders for one line or run at one time. */
export function remindersAt(subject: string, dueMs: number): DocumentKey {
  return `${reminderPrefix}${zoned(zoneOf(subject), sortableTime(Math.ceil(dueMs)))}.${hashJson(subject, 12)}.`;
}

export function encodeReminder(reminder: Reminder, dueMs: number, ids: Pick<Ids, "next">): DocumentWrite {
  const prefix = remindersAt("line" in reminder ? reminder.line : reminder.runId, dueMs);
  return { key: `${prefix}${ids.next()}`, version: onlyVersion, expected: null, value: encode(reminder) };
}

export function decodeReminder(document: StoredDocument): Reminder {
  return decode<Reminder>(document);
}

/** Deletes an entry, page or reminder. Only a rotation of the encryption key gives it another version. */
export async function deleteLineDocument(store: DocumentStore, key: string): Promise<void> {
  if (!(await deleteIfUnchanged(store, { key, version: onlyVersion }))) await deleteByKey(store, key);
}

function encode(fields: object): Uint8Array {
  return encoder.encode(JSON.stringify({ format, ...fields }));
}

function decode<T>(document: StoredDocument): T {
  const { format: _format, ...fields } = readVersionedDocument(document, format);
  return fields as T;
}
