/** Transfers the files that a thread's turns refer to. Each piece is one of the exported documents, and the copy gets a salt of its own. */
import { deleteIfUnchanged, eachDocument, putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import type { EncodedValues, Saver } from "../checkpoint/saver.ts";
import { decodeFileDocument, encodeFileDocument, FileKeys, parsePieceKey } from "../turn-files/file-documents.ts";

interface ImportTarget {
  readonly saver: Saver;
  readonly threadId: string;
  readonly runId: string;
}

/** Returns undefined if the thread has none. */
export async function readTurnFiles(saver: Saver, threadId: string): Promise<EncodedValues | undefined> {
  const { prefix } = new FileKeys(threadId);
  const pieces: [string, Uint8Array][] = [];
  for await (const { key, value } of eachDocument(saver, prefix))
    if (parsePieceKey(key)) pieces.push([key.slice(prefix.length), value]);
  return pieces.length > 0 ? Object.fromEntries(pieces) : undefined;
}

export async function writeTurnFiles(
  { saver, threadId, runId: version }: ImportTarget,
  documents: EncodedValues = {},
): Promise<void> {
  for (const { key, value } of listPieces(threadId, documents)) {
    const source = decodeFileDocument({ key, version, value });
    await putIfAbsent(saver, { key, version, value: encodeFileDocument({ ...source, threadId }) });
  }
}

export async function rollBackTurnFiles(
  { saver, threadId, runId }: ImportTarget,
  documents: EncodedValues = {},
): Promise<void> {
  for (const { key } of listPieces(threadId, documents)) await deleteIfUnchanged(saver, { key, version: runId });
}

function listPieces(threadId: string, documents: EncodedValues) {
  const keys = new FileKeys(threadId);
  return Object.entries(documents).flatMap(([name, value]) => {
    const piece = parsePieceKey(name);
    return piece ? [{ key: keys.piece(piece.name, piece.index), value }] : [];
  });
}
