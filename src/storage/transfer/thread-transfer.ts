/** Exports, imports and copies threads with their history. */

import { checkCopy, zoneOf } from "../../run/ids.ts";
import { findCompanionThread } from "../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { copyWithCompanion } from "./copy-with-companion.ts";
import { checkNoChildrenInStep } from "./export/check-child-runs.ts";
import type { ExportRecord } from "./export/export-record-types.ts";
import { parseRecord, serializeRecord } from "./export/json-lines.ts";
import { readThread } from "./export/read-thread.ts";
import { type ImportedThread, type ImportOptions, writeThread } from "./import/write-thread.ts";

/**
 * Yields a thread and its history as JSON lines, without line endings. The output is unencrypted even if the saver is
 * encrypted. The first line's `leavesBehind` lists the kinds of record that it lacks; `agentmatic store copy` moves those too.
 *
 * @throws `NotFound` if the thread has no commits, `ThreadBusy` if it is only partly imported, `Conflict` if it is
 * pruned or deleted during the export, or `FailedPrecondition` if it is in a step with child runs.
 * @example
 * await importThread(target, exportThread(source, "t1"));
 */
export async function* exportThread(saver: Saver, threadId: string): AsyncGenerator<string, void> {
  await checkNoChildrenInStep(saver, threadId);
  for await (const part of readThread(saver, threadId)) yield serializeRecord(part);
}

/**
 * Imports an exported thread with its residency rule, completely or not at all. All lines are validated before the
 * first write.
 *
 * @throws `AlreadyExists` if the thread has checkpoints, `ThreadBusy` if it has an unfinished run, `ResidencyViolation`
 * if the store is outside its regions, or `InvalidArgument` for a malformed line.
 */
export async function importThread(
  saver: Saver,
  lines: AsyncIterable<string> | Iterable<string>,
  options: ImportOptions = {},
): Promise<ImportedThread> {
  return await writeThread(saver, parseRecords(lines), options);
}

/**
 * Copies a thread within its store, or to the store `options.to`. A copy within one store includes the companion thread
 * that holds a LangGraph.js graph's state.
 *
 * @throws The errors of `exportThread` and `importThread`.
 * @example
 * await copyThread(saver, "t1", { threadId: "t1-copy" });
 */
export async function copyThread(
  saver: Saver,
  threadId: string,
  options: ImportOptions & { readonly to?: Saver },
): Promise<ImportedThread> {
  const { to = saver, ...others } = options;
  // A thread without a zone may be copied into any zone.
  if (zoneOf(threadId) !== "") checkCopy(threadId, others.threadId ?? threadId);
  const companion = to === saver ? await findCompanionThread(saver, threadId) : undefined;
  if (companion !== undefined) return await copyWithCompanion(saver, threadId, companion, others);
  await checkNoChildrenInStep(saver, threadId);
  return await writeThread(to, readThread(saver, threadId), others);
}

async function* parseRecords(lines: AsyncIterable<string> | Iterable<string>): AsyncGenerator<ExportRecord, void> {
  let number = 0;
  for await (const line of lines) {
    number++;
    if (line.trim() !== "") yield parseRecord(line, number);
  }
}
