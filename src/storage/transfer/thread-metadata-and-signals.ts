/** Transfers what a thread has besides its history: its metadata and its signals. */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import { decodeThreadRecord, inheritThreadRecord, threadRecordPrefix } from "../../run/store/thread-record.ts";
import type { EncodedValues, Saver, ThreadHead } from "../checkpoint/saver.ts";
import { readSignals, restoreSignal } from "../waits/messages/stored-messages.ts";
import {
  decodeSignalList,
  encodeSignalList,
  importSignals,
  listConsumedSignalKeys,
  removeImportedSignals,
  type SignalList,
} from "./transfer-signals.ts";

interface ImportTarget {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly threadId: string;
  readonly runId: string;
}

const maxReadAttempts = 100;

/**
 * Reads a thread's head with its metadata and signals. A signal that is consumed in between would be in both the state and the list, or
 * in neither, so the read is then repeated. Throws `Conflict` if that keeps happening.
 */
export async function readHeadAndDocuments(
  saver: Saver,
  threadId: string,
): Promise<{ head: ThreadHead | undefined; documents: EncodedValues | undefined }> {
  const read = async () => (await unlessCorrupt(() => readSignals(saver, threadId))) ?? [];
  // A key that was read after the head could make the copy refuse a signal that it has never had.
  const consumedKeys = (await unlessCorrupt(() => listConsumedSignalKeys(saver, threadId))) ?? [];
  let signals = await read();
  for (let attempt = 0; attempt < maxReadAttempts; attempt++) {
    const head = await saver.head(threadId);
    const later = await read();
    const remaining = new Set(later.map(({ id }) => id));
    if (signals.every(({ id }) => remaining.has(id))) {
      const record = await unlessCorrupt(() => readRecord(saver, threadId));
      const inbox = later.length + consumedKeys.length > 0 && encodeSignalList(later, consumedKeys);
      const documents = { ...(record && { record }), ...(inbox && { inbox }) };
      return { head, documents: Object.keys(documents).length > 0 ? documents : undefined };
    }
    signals = later;
  }
  throw new AgentmaticError(
    "Conflict",
    `Thread ${threadId} kept consuming signals while it was being read. Try again.`,
  );
}

async function readRecord(saver: Saver, threadId: string): Promise<Uint8Array | undefined> {
  const document = await saver.getDocument(threadRecordPrefix + threadId);
  if (document) decodeThreadRecord(document);
  return document?.value;
}

/** Copying is how a thread is rescued from a damaged store. */
async function unlessCorrupt<T>(read: () => Promise<T>): Promise<T | undefined> {
  try {
    return await read();
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "DataLoss")) return undefined;
    throw thrown;
  }
}

/** The import's run ID is the version of the record that it creates, so a retry or a rollback recognizes it. */
export async function writeThreadDocuments(target: ImportTarget, imported: EncodedValues = {}): Promise<void> {
  const { saver, ports, threadId, runId: version } = target;
  if (imported.record) {
    const source = decodeThreadRecord({ key: threadRecordPrefix + threadId, version, value: imported.record });
    await inheritThreadRecord(saver, threadId, source, { version, nowMs: ports.clock.wallMs() });
  }
  const signals = signalsOf(imported);
  if (signals) await importSignals(saver, threadId, version, signals);
}

/** Removes the signals of a failed import. Returns a function that restores the others after the partial thread has been deleted. */
export async function rollBackSignals(
  { saver, threadId }: ImportTarget,
  imported: EncodedValues = {},
): Promise<() => Promise<void>> {
  // A corrupt list has failed the import before any signal was stored.
  const others = await removeImportedSignals(saver, threadId, await unlessCorrupt(async () => signalsOf(imported)));
  return async () => {
    for (const signal of others) await restoreSignal(saver, threadId, signal);
  };
}

/** Deletes the metadata that a failed import created. Returns false if it may remain, because another writer has written it too. */
export async function rollBackThreadRecord(
  { saver, threadId, runId }: ImportTarget,
  imported: EncodedValues = {},
): Promise<boolean> {
  return (await deleteIfUnchanged(saver, { key: threadRecordPrefix + threadId, version: runId })) || !imported.record;
}

function signalsOf({ inbox }: EncodedValues): SignalList | undefined {
  return inbox && decodeSignalList(inbox, "inbox");
}
