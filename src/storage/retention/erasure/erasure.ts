/**
 * Erases all data of one tenant or person: threads with their runs and history, and their documents in every collection. It
 * is safe to repeat after a crash, because each thread gets a marker that names the subject until all of that is gone.
 */

import { AgentmaticError } from "../../../errors.ts";
import { type Ports, systemPorts } from "../../../ports.ts";
import type { DataSubject } from "../../../run/data-subject.ts";
import { end } from "../../../run/lifecycle/state-transitions.ts";
import type { RunStatus } from "../../../run/run-record.ts";
import { type DocumentKey, documentName, writeDocument } from "../../../run/store/collections.ts";
import { deleteObsoleteEntries, zoneStores } from "../../../run/store/document-index.ts";
import {
  deleteByKey,
  eachDocument,
  readDocumentVersion,
  retryOnConflict,
} from "../../../run/store/document-scans-and-updates.ts";
import { documentConflict } from "../../../run/store/document-store-interface.ts";
import { fromCompanionId } from "../../../run/store/langgraph-thread-ids.ts";
import { eraseSweepPositions } from "../../../run/store/sweeps/sweep-documents.ts";
import { updateRunRecord } from "../../../run/store/update-run-record.ts";
import { eraseCaches } from "../../checkpoint/erasure/erasable-caches.ts";
import { withCompanionId } from "../../checkpoint/langgraph/companion-thread.ts";
import { hasMail, hasRunsOrState } from "../../checkpoint/read/has-runs-or-state.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { revokeAllReservations } from "../../long-term-store/item-reservations.ts";
import { assertDecryptable } from "../../saver-wrappers/encryption/assert-decryptable.ts";
import { threadKeyPrefix } from "../../waits/children/child-documents.ts";
import {
  factsOf,
  findDocument,
  type OwnedCollection,
  ownedCollections,
  removeDocument,
  replaceDocument,
} from "../collections/declared-documents.ts";
import { listUndecryptableDocuments } from "../collections/list-undecryptable-documents.ts";
import { findThreadDocuments, finishThreadDeletions, ThreadDeletion } from "../deletion/delete-thread.ts";
import { listWaitingRuns } from "../deletion/end-waiting-runs.ts";
import { expireUnscheduledMarkers, markSubjectUnscheduled } from "../schedule-ticks/unscheduled-threads.ts";
import { eraseFromQuotas } from "./erase-from-quotas.ts";
import { findMentions } from "./find-mentions.ts";
import { SubjectRecords } from "./subject-records.ts";

/** The tenant or person whose data `erase` deletes. */
export type ErasureSubject = DataSubject;

/** Options for `erase`. */
export interface EraseOptions {
  /** Counts the matching data without deleting it. Default: false. */
  readonly dryRun?: boolean;
  /** Cancels unfinished runs and fences out their workers, instead of failing with `ThreadBusy`. Default: false. */
  readonly cancel?: boolean;
  /** Replaces runtime services such as the clock, mainly in tests. */
  readonly ports?: Pick<Ports, "ids">;
}

/** What `erase` deleted, or would delete in a dry run. */
export interface Erased {
  readonly threads: number;
  readonly runs: number;
  /** Counts schedules, webhooks, timers, threads with signals, thread records, store items, residency rules and audit records. */
  readonly documents: number;
  /** Up to 100 remaining runs, threads and documents that may still concern the subject, for manual review. */
  readonly mentions: readonly string[];
  /** The tenants that have a user of this name, if no tenant was given. They may be other people, so their data is kept. */
  readonly foundInTenants?: readonly string[];
}

const unfinishedStatuses: readonly RunStatus[] = ["queued", "running"];
const markerPrefix = "erasure/";
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/**
 * Erases the runs, threads, memories and other records of a tenant or person. After any error, call it again to finish.
 *
 * @throws `ThreadBusy` if a run is unfinished and `cancel` is not set.
 * @throws `InvalidArgument` if a name is invalid.
 * @throws `DataLoss` or `FailedPrecondition` if any run or document is unreadable and its owner is therefore unknown.
 * Everything else is erased first.
 * @example
 * const { threads, mentions } = await erase(saver, { tenant: "acme", user: "mia" }, { cancel: true });
 */
export async function erase(saver: Saver, subject: ErasureSubject, options: EraseOptions = {}): Promise<Erased> {
  return await new Erasure(saver, subject, options).run();
}

class Erasure {
  readonly #saver: Saver;
  readonly #options: EraseOptions;
  readonly #ports: Ports;
  readonly #records: SubjectRecords;
  readonly #collections: readonly OwnedCollection[] = ownedCollections().filter(
    ({ prefix }) => prefix !== markerPrefix,
  );
  readonly #documentKeys: Set<string> = new Set();
  /** The threads that erased documents named, which may be deleted already or never have started. */
  readonly #namedThreads: Set<string> = new Set();
  #mailboxCount = 0;

  constructor(saver: Saver, subject: ErasureSubject, options: EraseOptions) {
    this.#saver = saver;
    this.#options = options;
    this.#ports = { ...systemPorts, ...options.ports };
    // An unreadable record must not block the erasure of the others. The final scan for mentions reports it.
    this.#records = new SubjectRecords(saver, subject, options.dryRun === true);
  }

  async run(): Promise<Erased> {
    const { dryRun } = this.#options;
    const records = this.#records;
    await assertDecryptable(this.#saver, "erase");
    for await (const { key, value } of eachDocument(this.#saver, markerPrefix, { strict: false }))
      if (records.keys.includes(decoder.decode(value))) await records.addThread(documentName(key));
    await records.findThreads();
    if (dryRun) {
      await this.#eraseMessages();
      await this.#eraseDocuments(this.#collections);
    } else await this.#eraseEverything();
    if (records.decodeError) throw records.decodeError;
    return {
      threads: records.threads.size,
      runs: records.runs.size,
      documents: this.#documentKeys.size + this.#mailboxCount,
      mentions: dryRun ? [] : await findMentions(this.#saver, records),
      ...(records.namesakeTenants.size > 0 && { foundInTenants: [...records.namesakeTenants].sort() }),
    };
  }

  async #eraseEverything(): Promise<void> {
    const [saver, records] = [this.#saver, this.#records];
    const { clock, ids } = this.#ports;
    if (!this.#options.cancel) await this.#assertNoUnfinishedRuns();
    // If no process fires schedules any more, their stale activity marker would make this erasure leave a permanent marker.
    await expireUnscheduledMarkers(saver, clock.wallMs());
    await finishThreadDeletions(saver, clock.wallMs());
    // Schedules go first, so that they start no more runs. One may have started a run since the threads were listed.
    await this.#eraseDocuments(
      this.#collections.filter(({ owner, deletion }) => owner === "tenant" && deletion === "before-thread"),
    );
    const mayHaveFired = await markSubjectUnscheduled(saver, records.keys, this.#ports);
    if (mayHaveFired || this.#documentKeys.size > 0) await records.findThreads();
    // The documents of runs cannot be attributed once the runs are gone.
    await this.#eraseDocuments(this.#collections.filter(({ owner }) => owner === "run"));
    const threadIds = [...records.threads].filter((threadId) => !records.threads.has(fromCompanionId(threadId) ?? ""));
    // Deleting a thread also deletes its descendants, so all of them are marked first.
    for (const threadId of threadIds) await this.#markThread(threadId);
    await this.#eraseMessages();
    for (const threadId of threadIds) await this.#deleteThread(threadId);
    await revokeAllReservations(saver, ids);
    await this.#eraseDocuments(this.#collections);
    for (const threadId of this.#namedThreads) if (!records.threads.has(threadId)) await this.#eraseRemainsOf(threadId);
    await this.#eraseUndecryptableDocuments();
    await eraseFromQuotas(saver, records, ids);
    await deleteObsoleteEntries(saver, this.#documentKeys, clock.wallMs());
    for (const threadId of records.threads) await deleteByKey(saver, markerPrefix + threadId);
    for (const store of zoneStores(saver)) await eraseSweepPositions(store, ids);
    await eraseCaches(saver, ids);
    await saver.scrub?.();
  }

  async #markThread(threadId: string): Promise<void> {
    const [saver, ports] = [this.#saver, this.#ports];
    const key = `${markerPrefix}${threadId}` as const;
    const expected = (await readDocumentVersion(saver, key)) ?? null;
    await writeDocument(saver, {
      key,
      version: ports.ids.next(),
      expected,
      value: encoder.encode(this.#records.keys[0]),
    });
    for (const document of await findThreadDocuments(saver, threadId, ({ deletion }) => deletion !== "keep"))
      this.#documentKeys.add(document.key);
    for await (const child of eachDocument(saver, threadKeyPrefix(threadId), { strict: false }))
      this.#documentKeys.add(child.key);
  }

  async #deleteThread(threadId: string): Promise<void> {
    const [saver, ports] = [this.#saver, this.#ports];
    const stopRuns = this.#options.cancel ? (id: string) => this.#cancelRuns(id) : undefined;
    await new ThreadDeletion(saver, threadId, { ports, includesCompanion: true, stopRuns }).run();
  }

  /** The messages to the subject's own threads go with those. */
  async #eraseMessages(): Promise<void> {
    const saver = this.#saver;
    for await (const { threadId, messages, isWhole } of this.#records.mailboxes()) {
      if (messages.length > 0) this.#mailboxCount++;
      if (this.#options.dryRun || this.#records.threads.has(threadId)) continue;
      this.#namedThreads.add(threadId);
      for (const { key } of messages) await saver.waits.replaceMessage(threadId, key, null);
      // The store would otherwise keep the ID of a thread that never started.
      const isEmpty = isWhole || (await saver.waits.readMail(threadId)).messages.length === 0;
      if (isEmpty && !(await hasRunsOrState(saver, threadId))) await saver.deleteThread(threadId);
    }
  }

  async #eraseDocuments(collections: readonly OwnedCollection[]): Promise<void> {
    for (const collection of collections) {
      for await (const { document } of this.#records.documents(collection)) {
        this.#documentKeys.add(document.key);
        const threadId = collection.owner === "thread" ? documentName(document.key) : factsOf(document).threadId;
        if (threadId !== undefined) this.#namedThreads.add(threadId);
        if (!this.#options.dryRun) await this.#eraseDocument(collection, document.key);
      }
    }
  }

  /** Reads the document again, because another writer may have added to it or taken it over. */
  #eraseDocument(collection: OwnedCollection, key: string): Promise<void> {
    const { ids, clock } = this.#ports;
    return retryOnConflict(async () => {
      const document = await findDocument(this.#saver, key);
      const found = document && this.#records.select(collection, document);
      if (!found) return;
      const value = found.parts?.others;
      if (value)
        await replaceDocument(
          this.#saver,
          document,
          { key: key as DocumentKey, version: ids.next(), value },
          clock.wallMs(),
        );
      else if (!(await removeDocument(this.#saver, document))) throw documentConflict(key);
    });
  }

  /** Erases what a deletion keeps, such as the residency rule, unless someone else has data on the thread. */
  async #eraseRemainsOf(threadId: string): Promise<void> {
    const saver = this.#saver;
    const ids = withCompanionId(threadId);
    for (const id of ids) if (await hasRunsOrState(saver, id)) return;
    if (await hasMail(saver, threadId)) return;
    if ((await findThreadDocuments(saver, threadId, ({ deletion }) => deletion !== "keep")).length > 0) return;
    for (const { owner, deletion, prefix } of this.#collections)
      if (owner === "thread" && deletion === "keep") for (const id of ids) await deleteByKey(saver, prefix + id);
  }

  async #eraseUndecryptableDocuments(): Promise<void> {
    for (const collection of ownedCollections()) {
      for await (const key of listUndecryptableDocuments(this.#saver, collection.prefix)) {
        if (!this.#records.ownsKey(collection, key)) continue;
        this.#documentKeys.add(key);
        await deleteByKey(this.#saver, key);
      }
    }
  }

  /** Cancelling a run also fences out its worker, in the same store operation. */
  async #cancelRuns(threadId: string): Promise<void> {
    const error = { code: "Cancelled", message: "The run was cancelled because its data is being erased." } as const;
    for await (const { spec } of this.#records.allRuns({ threadId, statuses: unfinishedStatuses })) {
      this.#records.runs.add(spec.runId);
      await updateRunRecord(this.#saver, spec.runId, (current) =>
        end(current, "cancelled", { checkpointId: null, error }),
      );
    }
  }

  async #assertNoUnfinishedRuns(): Promise<void> {
    const waiting = new Set<string>();
    for await (const { spec, state, active } of this.#records.allRuns({ statuses: unfinishedStatuses })) {
      if (!this.#records.threads.has(spec.threadId) || waiting.has(spec.runId)) continue;
      // Input that queues behind a paused run is deleted like that run.
      if (!active) {
        for (const run of await listWaitingRuns(this.#saver, spec.threadId)) waiting.add(run.spec.runId);
        continue;
      }
      const text = `Cannot erase: run ${spec.runId} is ${state.status}. Wait for it to finish, or use the cancel option.`;
      throw new AgentmaticError("ThreadBusy", text);
    }
  }
}
