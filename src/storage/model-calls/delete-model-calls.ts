/** Deletes the captured calls of some of a thread's runs, and the parts that no other call uses (mark and sweep). */

import {
  deleteByKey,
  deleteIfUnchanged,
  eachDocument,
  sweepDocuments,
} from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { type Attribution, CallKeys, decodeCallDocument } from "./call-documents.ts";

/** The keys of the parts that each readable document refers to. */
type References = ReadonlyMap<string, readonly string[]>;

/** Keeps the calls from `beforeMs` on. It can be repeated after a crash, and other runs may be writing meanwhile. */
export async function deleteModelCalls(
  saver: Saver,
  threadId: string,
  runIds: readonly string[],
  beforeMs: number = Number.POSITIVE_INFINITY,
): Promise<void> {
  const keys = new CallKeys(threadId);
  const stored: StoredDocument[] = [];
  for await (const document of eachDocument(saver, keys.prefix, { omitValues: true })) stored.push(document);
  if (stored.length === 0) return;
  const running = await saver.listRuns({ threadId, statuses: ["running"], limit: 1, omitInput: true });
  const deletedRunIds = new Set(runIds);
  const isDeleted = ({ runId, atMs }: Attribution) => deletedRunIds.has(runId) && atMs < beforeMs;
  const { used, references } = await mark(saver, keys, isDeleted, running[0]?.spec.runId);
  const unused = stored.filter(({ key }) => !used.has(key));
  // Writers assume that a stored part has all of its children, so parents go first.
  const heights = new Map(unused.map(({ key }) => [key, heightOf(key, references)]));
  unused.sort((a, b) => heights.get(b.key)! - heights.get(a.key)!);
  for (const document of unused) await deleteIfUnchanged(saver, document);
  if (unused.length === 0) return;
  // A call may have reused a part just before it went. A new salt keeps later calls from inheriting the gap.
  const after = await mark(saver, keys, isDeleted, running[0]?.spec.runId);
  if ([...after.used].some((key) => !after.references.has(key))) await deleteByKey(saver, keys.salt);
}

/** A running run's parts count as used, because it writes them before their call. */
async function mark(
  saver: Saver,
  keys: CallKeys,
  isDeleted: (call: Attribution) => boolean,
  runningRunId: string | undefined,
): Promise<{ used: ReadonlySet<string>; references: References }> {
  const used = new Set<string>();
  const references = new Map<string, string[]>();
  await sweepDocuments(saver, keys.prefix, async (document) => {
    const decoded = decodeCallDocument(document);
    const { runId, sections, parts = Object.values(sections ?? {}).flat() } = decoded;
    const children = parts.map((id) => keys.part(id));
    references.set(document.key, children);
    if (runId === runningRunId || (sections && !isDeleted(decoded))) used.add(document.key).add(keys.salt);
  });
  // Iteration also visits the keys that it adds.
  for (const key of used) for (const child of references.get(key) ?? []) used.add(child);
  return { used, references };
}

function heightOf(key: string, references: References): number {
  const [first] = references.get(key) ?? [];
  return first === undefined ? 0 : 1 + heightOf(first, references);
}
