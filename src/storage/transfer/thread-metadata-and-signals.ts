/** Transfers the documents that belong to a thread: its metadata and its unconsumed signals. */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { deleteIfUnchanged, putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { decodeThreadRecord, inheritThreadRecord, threadRecordPrefix } from "../../run/store/thread-record.ts";
import { encodeValue } from "../checkpoint/codec/state-codec.ts";
import type { EncodedValues, Saver, ThreadHead } from "../checkpoint/saver.ts";
import { decodeInbox, inboxPrefix, SignalInbox } from "../waits/signal-inbox.ts";
import { readWholeInbox } from "../waits/signal-overflow.ts";

interface ImportTarget {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly threadId: string;
  readonly runId: string;
}

const kinds = [
  { name: "record", prefix: threadRecordPrefix, decode: decodeThreadRecord },
  { name: "inbox", prefix: inboxPrefix, decode: decodeInbox },
] as const;

const maxReadAttempts = 100;

/**
 * Reads a thread's head with its documents. A signal that is consumed in between would be in both the state and the inbox, or
 * in neither, so the read is then repeated. Throws `Conflict` if that keeps happening.
 */
export async function readHeadAndDocuments(
  saver: Saver,
  threadId: string,
): Promise<{ head: ThreadHead | undefined; documents: EncodedValues | undefined }> {
  const signalIds = ({ inbox }: EncodedValues = {}) =>
    decodeInbox(inbox && { key: inboxPrefix + threadId, version: "", value: inbox }).signals.map(({ id }) => id);
  let documents = await readThreadDocuments(saver, threadId);
  for (let attempt = 0; attempt < maxReadAttempts; attempt++) {
    const head = await saver.head(threadId);
    const later = await readThreadDocuments(saver, threadId);
    const remaining = new Set(signalIds(later));
    const hasNewDocument = kinds.some(({ name }) => later?.[name] && !documents?.[name]);
    if (!hasNewDocument && signalIds(documents).every((id) => remaining.has(id))) return { head, documents };
    documents = later;
  }
  throw new AgentmaticError(
    "Conflict",
    `Thread ${threadId} kept consuming signals while it was being read. Try again.`,
  );
}

/** Returns undefined if the thread has none. */
async function readThreadDocuments(saver: Saver, threadId: string): Promise<EncodedValues | undefined> {
  let documents: EncodedValues | undefined;
  for (const { name, prefix, decode } of kinds) {
    try {
      const document = await saver.getDocument(prefix + threadId);
      if (!document) continue;
      decode(document);
      const value = name === "inbox" ? await withoutPages(saver, threadId, document) : document.value;
      documents = { ...documents, [name]: value };
    } catch (thrown) {
      // Skip a corrupt document, because copying is how a thread is rescued from a damaged store.
      if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
    }
  }
  return documents;
}

/** An export has one document for all of a thread's signals. */
async function withoutPages(saver: Saver, threadId: string, document: StoredDocument): Promise<Uint8Array> {
  const inbox = decodeInbox(document);
  return inbox.overflow ? encodeValue(await readWholeInbox(saver, threadId, inbox), "signal") : document.value;
}

/** The import's run ID is the version of the documents that it creates, so a retry or a rollback recognizes them. */
export async function writeThreadDocuments(target: ImportTarget, { record, inbox }: EncodedValues = {}): Promise<void> {
  const { saver, ports, threadId, runId: version } = target;
  if (record) {
    const source = decodeThreadRecord({ key: threadRecordPrefix + threadId, version, value: record });
    await inheritThreadRecord(saver, threadId, source, { version, nowMs: ports.clock.wallMs() });
  }
  if (inbox) {
    const key = `${inboxPrefix}${threadId}` as const;
    const { signals, ...fields } = decodeInbox({ key, version, value: inbox });
    // The run that continues an imported thread has another ID.
    const source = { ...fields, signals: signals.map(({ runId: _recipient, ...signal }) => signal) };
    const document = { key, version, value: encodeValue(source, "signal") };
    if (!(await putIfAbsent(saver, document))) await new SignalInbox(saver, threadId, ports).merge(source);
  }
}

/**
 * Deletes the documents that a failed import created, unless another writer has also written them. Returns false if
 * imported data may therefore remain.
 */
export async function rollBackThreadDocuments(
  { saver, threadId, runId }: ImportTarget,
  imported: EncodedValues = {},
): Promise<boolean> {
  let isClean = true;
  for (const { name, prefix } of kinds) {
    const isDeleted = await deleteIfUnchanged(saver, { key: prefix + threadId, version: runId });
    if (!isDeleted && imported[name]) isClean = false;
  }
  return isClean;
}
