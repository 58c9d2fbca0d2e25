/** Transfers the documents that belong to a thread: its metadata and its unconsumed signals. */
import type { EncodedValues, Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { deleteIfUnchanged, putIfAbsent } from "../run/store/document-scans-and-updates.ts";
import { decodeThreadRecord, inheritThreadRecord, threadRecordPrefix } from "../run/store/thread-record.ts";
import { decodeInbox, inboxPrefix, SignalInbox } from "../waits/signal-inbox.ts";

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

/** Returns undefined if the thread has none. */
export async function readThreadDocuments(saver: Saver, threadId: string): Promise<EncodedValues | undefined> {
  let documents: EncodedValues | undefined;
  for (const { name, prefix, decode } of kinds) {
    try {
      const document = await saver.getDocument(prefix + threadId);
      if (!document) continue;
      decode(document);
      documents = { ...documents, [name]: document.value };
    } catch (thrown) {
      // Skip a corrupt document, because copying is how a thread is rescued from a damaged store.
      if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
    }
  }
  return documents;
}

/** The import's run ID is the version of the documents that it creates, so a retry or a rollback recognizes them. */
export async function writeThreadDocuments(target: ImportTarget, { record, inbox }: EncodedValues = {}): Promise<void> {
  const { saver, ports, threadId, runId: version } = target;
  if (record) {
    const source = decodeThreadRecord({ key: threadRecordPrefix + threadId, version, value: record });
    await inheritThreadRecord(saver, threadId, source, version);
  }
  if (inbox) {
    const document = { key: `${inboxPrefix}${threadId}` as const, version, value: inbox };
    const source = decodeInbox(document);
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
