/**
 * The append-only log of one parent's children. Writers compete for the next segment number, which gives all entries one order.
 * Concurrent appends share a segment, and a process applies each segment once. See docs/internals/replay.md.
 *
 * A failover can take the last segments away from a process that has applied them (P32). Each segment therefore names its
 * predecessor, and every read and append checks that the store still has what this copy builds on.
 */

import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import type { ParentRef } from "../../../run/run-record.ts";
import { type DocumentKey, type DocumentWrite, writeDocument } from "../../../run/store/collections.ts";
import { storeOf, type ZonedDocuments } from "../../../run/store/document-index.ts";
import {
  deleteByKey,
  deleteIfUnchanged,
  eachDocument,
  putIfAbsent,
  readDocumentVersion,
  retryOnConflict,
} from "../../../run/store/document-scans-and-updates.ts";
import {
  type DocumentStore,
  damagedDocument,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";
import { encodeChildTimer } from "../../../run/store/timer-documents.ts";
import { KeyedMutex } from "../../../util/concurrency/keyed-mutex.ts";
import { trackContent } from "../../../util/content-caches.ts";
import { decodeValue, encodeJson } from "../../checkpoint/codec/state-codec.ts";
import {
  childIdPrefix,
  childPrefix,
  decodeChildDocument,
  encodeChildDocument,
  logKeyPrefix,
  maxBodyBytes,
} from "./child-documents.ts";
import type { LogEntry, Payload } from "./child-log-entries.ts";
import { type Child, ChildLogState } from "./child-log-state.ts";

type LogPorts = Pick<Ports, "clock" | "ids" | "timers">;

interface SegmentRef extends Pick<StoredDocument, "key" | "version"> {
  /** Unlike the version, this survives re-encryption. */
  readonly id: string | undefined;
}

interface Segment extends SegmentRef {
  readonly entries: readonly LogEntry[];
}

/** The shortest time between the checks that cover a crash. */
export const minCheckIntervalMs = 5_000;
const maxInlineChars = 2_000;
const concurrentPayloads = 32;
/** The pauses between reads of a missing payload, which give its writer five seconds to store it again. */
const payloadRetriesMs = [20, 80, 400, 1_500, 3_000];
const pageSize = 100;
const maxCachedLogs = 64;
const maxIdleMs = 60_000;
const encoder = new TextEncoder();
/** The recently used logs of each store, oldest first. */
const cache: WeakMap<object, Map<string, ChildLog>> = new WeakMap();

export class ChildLog {
  readonly parent: ParentRef;
  readonly state: ChildLogState = new ChildLogState();
  /** The versions of the timers that were set through this object, by key. */
  readonly timers: Map<string, string> = new Map();
  readonly #store: DocumentStore;
  readonly #ports: LogPorts;
  readonly #keyPrefix: DocumentKey;
  readonly #idPrefix: string;
  readonly #mutex: KeyedMutex = new KeyedMutex();
  /** The payloads that were written through this object, by ID, until the entry that refers to them is stored too. */
  readonly #unreferenced: Map<string, Uint8Array> = new Map();
  #first: SegmentRef | undefined;
  #last: SegmentRef | undefined;
  #segments = 0;
  /** Set if the next number is taken by a segment whose predecessor was lost. The next append replaces it. */
  #orphanVersion: string | null = null;
  #isObsolete = false;
  #payloadCalls = 0;
  #openedMs = 0;
  #batch: { readonly entries: Set<LogEntry>; readonly written: Promise<void> } | undefined;

  private constructor(store: ZonedDocuments, { threadId, runId }: ParentRef, ports: LogPorts) {
    this.parent = { threadId, runId };
    this.#store = storeOf(store, threadId);
    this.#ports = ports;
    this.#keyPrefix = logKeyPrefix(this.parent);
    this.#idPrefix = childIdPrefix(this.parent);
  }

  /** Returns the log with all entries that were stored before the call. It is empty if the parent has no children. */
  static async open(store: ZonedDocuments, parent: ParentRef, ports: LogPorts): Promise<ChildLog> {
    const logs = cache.get(store) ?? new Map<string, ChildLog>();
    cache.set(store, logs);
    const key = parentKey(parent);
    let log = logs.get(key);
    if (!log || log.isObsolete) log = new ChildLog(store, parent, ports);
    log.#openedMs = ports.clock.monotonicMs();
    logs.delete(key);
    logs.set(key, log);
    trackContent(logs);
    for (const [oldKey, old] of logs) {
      if (logs.size <= maxCachedLogs && log.#openedMs - old.#openedMs < maxIdleMs) break;
      logs.delete(oldKey);
    }
    await log.refresh();
    return log.isObsolete ? await ChildLog.open(store, parent, ports) : log;
  }

  /** Like `open`, for a log that is read once and should not stay in memory. */
  static async read(store: ZonedDocuments, parent: ParentRef, ports: LogPorts): Promise<ChildLog> {
    const log = new ChildLog(store, parent, ports);
    await log.refresh();
    return log.isObsolete ? await ChildLog.read(store, parent, ports) : log;
  }

  get exists(): boolean {
    return this.#segments > 0;
  }

  /** Whether the store no longer has all of this copy's entries, after a deletion or failover. Its state is then closed. */
  get isObsolete(): boolean {
    return this.#isObsolete;
  }

  /** Returns the ID of the child's run, which is also that of its thread. */
  idOf({ index }: Pick<Child, "index">): string {
    return this.#idPrefix + index;
  }

  /** Returns the ID that the run of a `ctx.submit` gets unless its caller has chosen one. */
  submittedRunIdOf({ start: { submissionId } }: Child, tenant: string | undefined): string {
    return zoned(zoneOf(this.parent.threadId), tenant ? `${tenant}/${submissionId}` : submissionId!);
  }

  find(childId: string): Child | undefined {
    const child = this.state.children[Number(childId.slice(this.#idPrefix.length))];
    return child && this.idOf(child) === childId ? child : undefined;
  }

  /** Reads new entries, or finds that this copy is obsolete. */
  refresh(): Promise<void> {
    return this.#mutex.run("segments", () => this.#readNewSegments());
  }

  /**
   * Resolves once the entries are stored and applied. An entry that concurrent calls share is written once.
   *
   * @throws If this copy is obsolete: `NotFound` if the whole log is gone, and otherwise `Conflict`.
   */
  append(entries: readonly LogEntry[]): Promise<void> {
    if (entries.length === 0) return Promise.resolve();
    this.#batch ??= {
      entries: new Set(),
      written: this.#mutex.run("segments", async () => {
        await undefined;
        const batch = this.#batch!;
        this.#batch = undefined;
        await this.#write([...batch.entries]);
      }),
    };
    for (const entry of entries) this.#batch.entries.add(entry);
    return this.#batch.written;
  }

  /** Takes the result of `stringifyTagged`. Throws `StateNotSerializable` if it is too large. */
  async writePayload(json: string, maxInline: number = maxInlineChars): Promise<Payload> {
    if (json.length <= maxInline) return json;
    encodeJson(json, "child run");
    return await this.#limitPayloadCalls(async () => {
      const bytes = encoder.encode(json);
      const payload = { id: this.#ports.ids.next(), parts: Math.ceil(bytes.length / maxBodyBytes) };
      for (const part of this.#payloadParts(payload.id, bytes)) await putIfAbsent(this.#store, part);
      this.#unreferenced.set(payload.id, bytes);
      return payload;
    });
  }

  /** Stores what is missing of a payload that another copy of this log wrote. */
  async restorePayload(payload: Payload, json: string): Promise<void> {
    if (typeof payload !== "string") await this.#restorePayload(payload.id, encoder.encode(json));
  }

  /**
   * Returns the value as the state codec encodes it. A failover can lose a payload together with its entry, or just before the entry
   * is appended. In the second case the writer is about to store it again.
   *
   * @throws `Conflict` if this copy is obsolete, and `DataLoss` if the payload stays missing.
   */
  async readEncoded(payload: Payload): Promise<Uint8Array> {
    if (typeof payload === "string") return encodeJson(payload, "child run");
    for (let retries = 0; ; retries++) {
      const json = await this.#limitPayloadCalls(() => this.#readParts(payload));
      if (json !== undefined) return encodeJson(json, "child run");
      if (!(await this.#confirm(this.#last))) throw logChangedError(this.parent);
      const delayMs = payloadRetriesMs[retries];
      if (delayMs === undefined) throw payloadLostError(this.parent);
      await sleep(this.#ports.timers, delayMs);
    }
  }

  async readPayload<Value>(payload: Payload): Promise<Value> {
    return decodeValue(await this.readEncoded(payload)) as Value;
  }

  /**
   * Asks for a check of this log in about `intervalMs`. Due times are rounded so that processes share a timer. Each
   * call gives the timer a new version, so a process that read the old version can no longer delete the timer.
   */
  async setTimer(intervalMs: number = minCheckIntervalMs): Promise<void> {
    const timer = this.#nextTimer(intervalMs);
    if (!(await putIfAbsent(this.#store, timer)))
      await retryOnConflict(async () =>
        writeDocument(this.#store, { ...timer, expected: (await readDocumentVersion(this.#store, timer.key)) ?? null }),
      );
    this.timers.set(timer.key, timer.version);
  }

  /**
   * Deletes the log, starting with its first document. A concurrent writer finds that document gone, and deletes its
   * own additions.
   */
  async delete(): Promise<void> {
    await deleteByKey(this.#store, this.#segmentKey(0));
    for await (const { key } of eachDocument(this.#store, this.#keyPrefix, { strict: false, omitValues: true }))
      await deleteByKey(this.#store, key);
  }

  async #write(entries: readonly LogEntry[]): Promise<void> {
    if (!this.exists) await this.#writeSegment("[]");
    for (const json of packSegments(entries)) await this.#writeSegment(json);
  }

  /** Each conflict means that another writer has succeeded, so the loop needs no limit. */
  async #writeSegment(json: string): Promise<void> {
    const body = encoder.encode(json);
    while (!this.#isObsolete) {
      const [key, id] = [this.#segmentKey(this.#segments), this.#ports.ids.next()];
      const value = encodeChildDocument(this.parent, body, { id, after: this.#last?.id });
      if (!(await this.#putSegment({ key, version: id, value }))) await this.#readNewSegments();
      else if (await this.#confirmWrite({ key, version: id, value }, json)) return;
    }
    if ((await readDocumentVersion(this.#store, this.#segmentKey(0))) !== undefined) throw logChangedError(this.parent);
    for (const [id, bytes] of this.#unreferenced) await this.#deletePayload(id, bytes);
    throw new AgentmaticError("NotFound", `The child runs of run ${this.parent.runId} have been deleted.`);
  }

  /** Returns false if another writer has taken the segment's number. */
  async #putSegment(segment: Omit<DocumentWrite, "expected">): Promise<boolean> {
    try {
      await writeDocument(this.#store, { ...segment, expected: this.#orphanVersion });
      return true;
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "Conflict")) return false;
      throw thrown;
    }
  }

  /**
   * Applies a segment that was just written, unless its predecessor is gone. If the log has been deleted, the segment
   * is too.
   */
  async #confirmWrite(segment: StoredDocument, json: string): Promise<boolean> {
    // A deletion closes the log, and then removes its first segment before all others.
    if (!(await this.#confirm(this.state.isClosed ? this.#first : this.#last))) {
      if (!(await this.#confirm(this.#first))) await deleteIfUnchanged(this.#store, segment);
      return false;
    }
    const ids = new Set(Array.from(json.matchAll(/"id":"([^"]+)","parts":/g), ([, id]) => id));
    const referenced = [...this.#unreferenced].filter(([id]) => ids.has(id));
    await Promise.all(referenced.map(([id, bytes]) => this.#limitPayloadCalls(() => this.#restorePayload(id, bytes))));
    for (const [id] of referenced) this.#unreferenced.delete(id);
    this.#apply([{ ...toSegmentRef(segment), entries: JSON.parse(json) }], null);
    return true;
  }

  /**
   * The newest segment counts only if its predecessor is still stored once it has been read. It could otherwise be the append of
   * a process that has not yet noticed a failover.
   */
  async #readNewSegments(): Promise<void> {
    if (this.#isObsolete) return;
    const segments: Segment[] = [];
    let orphanVersion: string | null = null;
    for await (const document of this.#eachSegmentFrom(this.#segments)) {
      const { id, after } = decodeChildDocument(document).link;
      if (id !== undefined && after !== (segments.at(-1) ?? this.#last)?.id) {
        orphanVersion = document.version;
        break;
      }
      segments.push({ ...toSegmentRef(document), entries: decodeSegment(document) });
    }
    // A segment is an orphan only if the one before it is still stored. Otherwise it is this copy that has diverged.
    if (orphanVersion !== null && !(await this.#confirm(segments.at(-1)))) return;
    if (await this.#confirm(segments.at(-2) ?? this.#last)) this.#apply(segments, orphanVersion);
  }

  /** Only a read by key ends the loop, because a listing may lag. */
  async *#eachSegmentFrom(first: number): AsyncGenerator<StoredDocument, void> {
    for (let number = first; ; ) {
      const next = await this.#store.getDocument(this.#segmentKey(number++));
      if (!next) return;
      yield next;
      if (number - first < 3) continue;
      const query = { prefix: childPrefix, within: `${this.#keyPrefix}/`, after: next.key, limit: pageSize };
      for (const segment of await this.#store.listDocuments({ ...query, strict: false })) {
        if (segment.key !== this.#segmentKey(number)) break;
        number++;
        yield segment;
      }
    }
  }

  /** Returns whether the store still has the segment. If not, this copy of the log becomes obsolete. */
  async #confirm(segment: SegmentRef | undefined): Promise<boolean> {
    if (!segment || (await readDocumentVersion(this.#store, segment.key)) === segment.version) return true;
    this.#isObsolete = true;
    this.state.isClosed = true;
    return false;
  }

  #apply(segments: readonly Segment[], orphanVersion: string | null): void {
    for (const { entries, ...segment } of segments) {
      for (const entry of entries) this.state.apply(entry);
      this.#first ??= segment;
      this.#last = segment;
      this.#segments++;
    }
    this.#orphanVersion = orphanVersion;
  }

  *#payloadParts(id: string, bytes: Uint8Array): Generator<Omit<DocumentWrite, "expected">, void> {
    for (let part = 0; part * maxBodyBytes < bytes.length; part++) {
      const value = encodeChildDocument(this.parent, bytes.subarray(part * maxBodyBytes, (part + 1) * maxBodyBytes));
      yield { key: this.#payloadKey(id, part), version: id, value };
    }
  }

  /** Returns undefined if a part is missing. */
  async #readParts({ id, parts }: Exclude<Payload, string>): Promise<string | undefined> {
    const decoder = new TextDecoder();
    let json = "";
    for (let part = 0; part < parts; part++) {
      const document = await this.#store.getDocument(this.#payloadKey(id, part));
      if (!document) return undefined;
      json += decoder.decode(decodeChildDocument(document).body, { stream: true });
    }
    return json;
  }

  async #restorePayload(id: string, bytes: Uint8Array): Promise<void> {
    for (const part of this.#payloadParts(id, bytes))
      if ((await readDocumentVersion(this.#store, part.key)) === undefined) await putIfAbsent(this.#store, part);
  }

  async #deletePayload(id: string, bytes: Uint8Array): Promise<void> {
    for (const part of this.#payloadParts(id, bytes)) await deleteIfUnchanged(this.#store, part);
  }

  #nextTimer(intervalMs: number): Omit<DocumentWrite, "expected"> {
    const { clock, ids } = this.#ports;
    const dueMs = Math.round(clock.wallMs() / intervalMs + 1) * intervalMs;
    return { ...encodeChildTimer(this.parent, dueMs), version: ids.next() };
  }

  #limitPayloadCalls<T>(call: () => Promise<T>): Promise<T> {
    return this.#mutex.run(String(this.#payloadCalls++ % concurrentPayloads), call);
  }

  #segmentKey(segment: number): DocumentKey {
    return `${this.#keyPrefix}/${String(segment).padStart(8, "0")}`;
  }

  #payloadKey(id: string, part: number): DocumentKey {
    return `${this.#keyPrefix}-payload/${id}.${part}`;
  }
}

/** Returns the error that makes the holder of an obsolete copy start again from the store. */
export function logChangedError({ runId }: ParentRef): AgentmaticError {
  const text = `The store no longer has all child runs of run ${runId} that this process has seen, as after a failover.`;
  return new AgentmaticError("Conflict", text);
}

function payloadLostError({ runId }: ParentRef): AgentmaticError {
  const text = `A large input, signal or result of a child of run ${runId} is missing from the store, as after a failover. Submit the parent's input again.`;
  return new AgentmaticError("DataLoss", text, { details: { reason: "child-value-lost" } });
}

function toSegmentRef(document: StoredDocument): SegmentRef {
  return { key: document.key, version: document.version, id: decodeChildDocument(document).link.id };
}

function parentKey({ threadId, runId }: ParentRef): string {
  return `${threadId}\n${runId}`;
}

function* packSegments(entries: readonly LogEntry[]): Generator<string, void> {
  const texts: string[] = [];
  let total = 0;
  for (const entry of entries) {
    const text = JSON.stringify(entry);
    const bytes = encoder.encode(text).length + 1;
    if (total + bytes > maxBodyBytes && texts.length > 0) {
      yield `[${texts.splice(0).join()}]`;
      total = 0;
    }
    texts.push(text);
    total += bytes;
  }
  yield `[${texts.join()}]`;
}

function decodeSegment(segment: StoredDocument): LogEntry[] {
  const { body } = decodeChildDocument(segment);
  try {
    return [...JSON.parse(new TextDecoder().decode(body))];
  } catch (cause) {
    throw damagedDocument(segment.key, cause);
  }
}
