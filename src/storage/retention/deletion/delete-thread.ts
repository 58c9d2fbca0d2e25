/**
 * Deletes a thread with everything that it owns: its runs, its hosted graph's companion thread, and the documents whose
 * policies say so. Every entry point deletes threads through this module.
 *
 * The store's atomic deletion of the runs and checkpoints is the commit point. A marker written beforehand lets any process
 * finish the rest after a crash.
 */

import { AgentmaticError } from "../../../errors.ts";
import { type Ports, systemPorts } from "../../../ports.ts";
import { checkId } from "../../../run/ids.ts";
import { end } from "../../../run/lifecycle/state-transitions.ts";
import { AuditRecordStore } from "../../../run/residency/audit/audit-record-store.ts";
import { AuditWriter } from "../../../run/residency/audit/audit-writer.ts";
import { placesOf } from "../../../run/run-places.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { documentName, writeDocument } from "../../../run/store/collections.ts";
import { threadKeyPrefix } from "../../../run/store/document-index.ts";
import {
  deleteIfUnchanged,
  eachDocument,
  readDocumentVersion,
  readVersionedDocument,
  retryOnConflict,
  sweepDocuments,
} from "../../../run/store/document-scans-and-updates.ts";
import { documentConflict, type StoredDocument } from "../../../run/store/document-store-interface.ts";
import { eachRun, liveRuns } from "../../../run/store/run-store-interface.ts";
import {
  deleteCompanionIfAt,
  findCompanionToDelete,
  readCompanionCheckpointId,
} from "../../checkpoint/langgraph/companion-thread.ts";
import { hasRunsOrState } from "../../checkpoint/read/has-runs-or-state.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { leaveLinesAround } from "../../waits/lines/leave-lines.ts";
import type { OwnedPolicy } from "../collections/collection-policy.ts";
import { isUnusedSince } from "../collections/collection-policy.ts";
import {
  factsOf,
  findDocument,
  findLinkedDocuments,
  isPendingWork,
  ownedCollections,
  removeDocument,
} from "../collections/declared-documents.ts";
import { markThreadUnscheduled, markTickDeleted } from "../schedule-ticks/unscheduled-threads.ts";
import { deleteChildLogs, parentDeletedMessage } from "./child-logs.ts";
import { endWaitingRuns, listWaitingRuns } from "./end-waiting-runs.ts";
import { listRunIds } from "./list-run-ids.ts";

/** Options for `deleteThread`. */
export interface DeleteThreadOptions {
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Pick<Ports, "clock" | "ids">;
}

export interface ThreadDeletionOptions extends DeleteThreadOptions {
  /** Deletes the LangGraph.js thread of the same name even if this thread holds a native graph's state. */
  readonly includesCompanion?: boolean;
  /** Ends the unfinished runs of the thread or its companion, which would otherwise cause `ThreadBusy`. */
  readonly stopRuns?: ((threadId: string) => Promise<void>) | undefined;
}

const markerPrefix = "deletion/";
const markerFormat = 1;
/** After this long, a deletion that has not reached its commit point is considered abandoned. */
const abandonedAfterMs = 60 * 60 * 1000;
/** How many times `stopRuns` is tried while new runs keep being admitted. */
const maxStopAttempts = 10;
const concurrentRuns = 16;

/**
 * Deletes a thread with its runs, checkpoints, metadata, signals, schedules, child runs and undelivered webhooks. Its residency rule and
 * audit records are kept. After an error, call it again.
 *
 * @throws `ThreadBusy` if a run of the thread is running or about to. A paused run is deleted, with the input that queues behind it.
 * @example
 * await deleteThread(saver, "t1");
 */
export async function deleteThread(saver: Saver, threadId: string, options: DeleteThreadOptions = {}): Promise<void> {
  await new ThreadDeletion(saver, threadId, options).run();
}

export class ThreadDeletion {
  readonly #saver: Saver;
  readonly #threadId: string;
  readonly #options: ThreadDeletionOptions;
  readonly #ports: Pick<Ports, "clock" | "ids">;

  constructor(saver: Saver, threadId: string, options: ThreadDeletionOptions) {
    checkId("threadId", threadId);
    this.#saver = saver;
    this.#threadId = threadId;
    this.#options = options;
    this.#ports = options.ports ?? systemPorts;
  }

  async run(): Promise<void> {
    const [saver, threadId] = [this.#saver, this.#threadId];
    // Listed before the check, so that a run admitted after it keeps its documents.
    const runIds: string[] = [];
    const withPlaces: RunRecord[] = [];
    const visit = (run: RunRecord) => {
      if (placesOf(run).length > 0) withPlaces.push(run);
    };
    for await (const runId of listRunIds(saver, threadId, visit)) runIds.push(runId);
    const companion = await findCompanionToDelete(saver, threadId, this.#options.includesCompanion);
    const threadIds = companion === undefined ? [threadId] : [threadId, companion];
    for (const id of threadIds) await this.#whenIdle(id, () => listWaitingRuns(saver, id));

    const marker = await this.#writeMarker(companion);
    await deleteThreadDocuments(saver, threadId, "before-thread");
    await markThreadUnscheduled(saver, threadId, this.#ports);
    for (let start = 0; start < runIds.length; start += concurrentRuns)
      await Promise.all(runIds.slice(start, start + concurrentRuns).map((runId) => deleteRunDocuments(saver, runId)));
    await this.#attributeAuditRecords();
    await leaveLinesAround(saver, this.#ports, withPlaces, async () => {
      for (const id of threadIds)
        await this.#whenIdle(id, async () => {
          await endWaitingRuns(saver, id, this.#ports);
          await saver.deleteThread(id);
        });
    });
    await deleteChildRuns(saver, { threadId }, this.#ports);
    await deleteThreadDocuments(saver, threadId, "after-thread");
    await deleteReusableDocuments(saver, threadId);
    await deleteIfUnchanged(saver, marker);
  }

  async #whenIdle(threadId: string, action: () => Promise<unknown>): Promise<void> {
    const { stopRuns } = this.#options;
    for (let attempt = 0; ; attempt++) {
      try {
        await action();
        return;
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "ThreadBusy") || !stopRuns || attempt === maxStopAttempts) throw thrown;
        await stopRuns(threadId);
      }
    }
  }

  async #writeMarker(companion: string | undefined): Promise<StoredDocument> {
    const saver = this.#saver;
    const companionHead = companion && (await readCompanionCheckpointId(saver, this.#threadId));
    const fields = { format: markerFormat, atMs: this.#ports.clock.wallMs(), companionHead };
    const key = `${markerPrefix}${this.#threadId}` as const;
    const marker = { key, version: this.#ports.ids.next(), value: new TextEncoder().encode(JSON.stringify(fields)) };
    await retryOnConflict(async () =>
      writeDocument(saver, { ...marker, expected: (await readDocumentVersion(saver, key)) ?? null }),
    );
    return marker;
  }

  /** Audit records outlive the thread, and those stored before release 0.3 do not say whose they are. */
  async #attributeAuditRecords(): Promise<void> {
    const [saver, threadId] = [this.#saver, this.#threadId];
    if ((await saver.identity(threadId)).region === "") return;
    const records = new AuditRecordStore(saver, { ...systemPorts, ...this.#ports });
    for await (const { spec } of eachRun(saver, { threadId, limit: 100, strict: false, omitInput: true }))
      if (spec.residency) await records.attribute(spec);
  }
}

/** Deletes the descendants of one run, or of all the thread's. Those that are unfinished are stopped. */
export function deleteChildRuns(
  saver: Saver,
  parent: Parameters<typeof deleteChildLogs>[1],
  ports: Pick<Ports, "clock" | "ids"> = systemPorts,
): Promise<void> {
  return deleteChildLogs(saver, parent, (childId) => deleteChildThread(saver, childId, ports));
}

export async function deleteChildThread(
  saver: Saver,
  childId: string,
  ports: Pick<Ports, "clock" | "ids">,
): Promise<void> {
  const error = { code: "Cancelled", message: parentDeletedMessage } as const;
  const stopRuns = async (threadId: string) => {
    const auditWriter = AuditWriter.forMaintenance(saver, { ...systemPorts, ...ports });
    for await (const { spec } of liveRuns(saver, threadId, { omitInput: true }))
      await auditWriter.change(spec.runId, (current) => end(current, "cancelled", { checkpointId: null, error }));
  };
  await new ThreadDeletion(saver, childId, { ports, stopRuns }).run();
}

/** Finishes the deletions that a crash cut short after their commit point. Whatever was written since is kept. */
export async function finishThreadDeletions(saver: Saver, nowMs: number): Promise<void> {
  await sweepDocuments(saver, markerPrefix, async (marker) => {
    const threadId = documentName(marker.key);
    const { atMs, companionHead } = readVersionedDocument(marker, markerFormat);
    if (await hasRunsOrState(saver, threadId)) {
      if (Number(atMs) < nowMs - abandonedAfterMs) await deleteIfUnchanged(saver, marker);
      return;
    }
    try {
      await deleteCompanionIfAt(saver, threadId, companionHead);
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "ThreadBusy")) return;
      throw thrown;
    }
    await deleteUnusedThreadDocuments(saver, threadId, Number(atMs) + 1);
    await deleteIfUnchanged(saver, marker);
  });
}

/** Deletes what a thread that is gone has left behind, unless it was used since `beforeMs` or is about to run again. */
export async function deleteUnusedThreadDocuments(saver: Saver, threadId: string, beforeMs: number): Promise<void> {
  const selects = ({ expiry, isReusable }: OwnedPolicy) => expiry === "with-owner" && !isReusable;
  const documents = await findThreadDocuments(saver, threadId, selects);
  if (!(await hasRunsOrState(saver, threadId))) await deleteChildRuns(saver, { threadId });
  if (documents.some(isPendingWork)) return;
  for (const document of documents)
    if (isUnusedSince(factsOf(document), beforeMs)) await removeDocument(saver, document);
  await deleteReusableDocuments(saver, threadId);
}

/** Call this before deleting a run, whose record is the only way to find them. */
export async function deleteRunDocuments(saver: Saver, runId: string): Promise<void> {
  await markTickDeleted(saver, runId);
  for (const { owner, deletion, prefix } of ownedCollections()) {
    if (owner === "run" && deletion !== "keep")
      await removeAll(saver, async () => [await findDocument(saver, prefix + runId)]);
  }
}

/** Deletes what these runs recorded besides their checkpoints. Call it before deleting them, so that a retry finds them. */
export async function deleteHistoryDocuments(saver: Saver, threadId: string, runIds: readonly string[]): Promise<void> {
  for (const { deleteOfRuns } of ownedCollections()) await deleteOfRuns?.(saver, threadId, runIds);
}

/** Returns a thread's documents in the selected collections, in the order of deletion. */
export async function findThreadDocuments(
  saver: Saver,
  threadId: string,
  selects: (policy: OwnedPolicy) => boolean,
): Promise<StoredDocument[]> {
  const linked = await findLinkedDocuments(saver, threadId);
  const found = ownedCollections()
    .filter(selects)
    .map(async ({ owner, prefix }) => {
      if (owner === "thread") return (await findDocument(saver, prefix + threadId)) ?? [];
      if (owner === "history") return await listWithoutValues(saver, threadKeyPrefix(prefix, threadId));
      return linked.filter(({ key }) => key.startsWith(prefix));
    });
  return (await Promise.all(found)).flat();
}

/** A history may not fit in memory, and must be deleted even if it cannot be decrypted. */
async function listWithoutValues(saver: Saver, keyPrefix: string): Promise<StoredDocument[]> {
  const documents: StoredDocument[] = [];
  for await (const document of eachDocument(saver, keyPrefix, { omitValues: true })) documents.push(document);
  return documents;
}

function deleteThreadDocuments(saver: Saver, threadId: string, phase: OwnedPolicy["deletion"]): Promise<void> {
  const selects = ({ deletion, isReusable }: OwnedPolicy) => deletion === phase && !isReusable;
  return removeAll(saver, () => findThreadDocuments(saver, threadId, selects));
}

/** Call this once the thread's runs are gone. It keeps only what a run that was admitted since then refers to. */
async function deleteReusableDocuments(saver: Saver, threadId: string): Promise<void> {
  for (const { isReusable, deleteOfRuns } of ownedCollections())
    if (isReusable) await deleteOfRuns?.(saver, threadId, []);
}

/** Looks again after a conflict, because the changed document may now belong to another thread. */
async function removeAll(saver: Saver, find: () => Promise<readonly (StoredDocument | undefined)[]>): Promise<void> {
  await retryOnConflict(async () => {
    for (const document of await find()) {
      if (document && !(await removeDocument(saver, document))) throw documentConflict(document.key);
    }
  });
}
