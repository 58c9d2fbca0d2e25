/** A resume has no record. If its caller has chosen a `runId`, a document leads from that ID to the run, and makes a repetition safe. */

import type { Ports } from "../../../ports.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import {
  decodeIndexEntry,
  deleteIndexEntries,
  eachThreadLink,
  writeIndexedDocument,
} from "../../../run/store/document-index.ts";
import { readVersionedDocument } from "../../../run/store/document-scans-and-updates.ts";
import { damagedDocument, type StoredDocument } from "../../../run/store/document-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import type { StoredResume } from "../messages/stored-messages.ts";

/** `inputHash` and `metadata` are those of the resume's request. */
export interface ResumeAlias
  extends Pick<RunSpec, "runId" | "threadId" | "inputHash" | "metadata">,
    Pick<StoredResume, "id" | "sentAtMs" | "checkpointId" | "questions"> {
  /** The key of the resume's message. */
  readonly key: string;
  /** The run's attempt when the resume was sent. A later one applies it. */
  readonly attempt: number;
  /** The thread's commit number at that time. */
  readonly afterSeq: number;
  /** Set if the run had failed or was cancelled, so that the resume reopens it. */
  readonly reopens?: true;
  /** Set once the message is stored. Until then, a repeated request sends it. */
  readonly isSent?: true;
}

/** An alias with the version of its document. */
export type StoredAlias = ResumeAlias & { readonly version: string };

const prefix = "resume/";
const format = 1;

export async function readResumeAlias(saver: Saver, id: string): Promise<StoredAlias | undefined> {
  const document = await saver.getDocument(prefix + id);
  return document && decodeResumeAlias(document);
}

/** Lists the aliases of the resumes that were sent to a thread, oldest first. */
export async function listResumeAliases(saver: Saver, threadId: string): Promise<ResumeAlias[]> {
  const ids = new Set<string>();
  for await (const entry of eachThreadLink(saver, threadId)) {
    const { key } = decodeIndexEntry(entry);
    if (key.startsWith(prefix)) ids.add(key.slice(prefix.length));
  }
  const aliases: ResumeAlias[] = [];
  for (const id of ids) {
    const alias = await readResumeAlias(saver, id);
    if (alias?.threadId === threadId && alias.isSent) aliases.push(alias);
  }
  return aliases.sort((a, b) => a.attempt - b.attempt).sort((a, b) => a.sentAtMs - b.sentAtMs);
}

/** Stores a new alias, or replaces the version that it was read with. Throws `Conflict`. */
export async function writeResumeAlias(
  saver: Saver,
  { version: expected, ...alias }: ResumeAlias & { readonly version?: string | undefined },
  { clock, ids }: Pick<Ports, "clock" | "ids">,
): Promise<StoredAlias> {
  const value = new TextEncoder().encode(JSON.stringify({ format, ...alias }));
  const write = { key: `${prefix}${alias.id}` as const, version: ids.next(), expected: expected ?? null, value };
  const fields = { threadId: alias.threadId };
  const version = await writeIndexedDocument(saver, write, { fields, previous: fields, nowMs: clock.wallMs() });
  return { ...alias, version };
}

/** Throws `Conflict` if the alias has changed since it was read. */
export async function deleteResumeAlias(saver: Saver, { id, threadId, version }: StoredAlias): Promise<void> {
  await saver.deleteDocument(prefix + id, version);
  await deleteIndexEntries(saver, { key: prefix + id, version, threadId });
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeResumeAlias(document: StoredDocument): StoredAlias {
  const { format: _format, ...alias } = readVersionedDocument(document, format);
  if (typeof alias.runId !== "string" || typeof alias.threadId !== "string") throw damagedDocument(document.key);
  return { ...(alias as unknown as ResumeAlias), version: document.version };
}
