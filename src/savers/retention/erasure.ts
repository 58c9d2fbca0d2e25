/**
 * Erases all data of one tenant or caller: runs, threads with their history, and related documents. It is safe to
 * repeat after a crash, because each thread is deleted atomically and a marker written beforehand leads to any leftover
 * documents.
 */

import { belongsToTenant } from "../../auth/tenant-isolation.ts";
import { callersOf } from "../../checkpoint/callers-for-erasure.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import { decodeItemRecord } from "../../long-term-store/item-record.ts";
import { type Ports, systemPorts } from "../../ports.ts";
import { auditRecordPrefix, readLinkedThread } from "../../residency/audit/audit-record-store.ts";
import { end } from "../../run/lifecycle/state-transitions.ts";
import { checkTenant } from "../../run/owner.ts";
import type { RunRecord, RunStatus } from "../../run/run-record.ts";
import { writeDocument } from "../../run/store/collections.ts";
import {
  deleteByKey,
  deleteIfUnchanged,
  eachDocument,
  isUnreadable,
  readDocumentVersion,
} from "../../run/store/document-scans-and-updates.ts";
import { itemPrefix, readDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { stateThreadOf, threadOf } from "../../run/store/langgraph-thread-ids.ts";
import { eachRun, type RunQuery } from "../../run/store/run-store-interface.ts";
import { decodeThreadRecord, threadRecordPrefix } from "../../run/store/thread-record.ts";
import { decodeTimer, timerPrefix } from "../../run/store/timer-documents.ts";
import { updateRunRecord } from "../../run/store/update-run-record.ts";
import { inboxPrefix } from "../../waits/signal-inbox.ts";
import { isEncrypted } from "../encryption/cipher.ts";
import { heldWebhookPrefix } from "./delete-orphaned-signals-and-webhooks.ts";
import { listRunIds } from "./list-run-ids.ts";
import { listUndecryptableDocuments } from "./list-undecryptable-documents.ts";

/**
 * The owner of the data to erase. A tenant matches its own IDs and the runs with it as caller. A caller matches only the runs that
 * name it.
 */
export type ErasureSubject = { readonly tenant: string } | { readonly caller: string };

/** @deprecated Use `ErasureSubject`. */
export type Whose = ErasureSubject;

/** Options for `erase`. */
export interface EraseOptions {
  /** Counts the matching data without deleting it. Default: false. */
  readonly dryRun?: boolean;
  /** Cancels unfinished runs and fences out their workers, instead of failing with `ThreadBusy`. Default: false. */
  readonly cancel?: boolean;
  readonly ports?: Pick<Ports, "ids">;
}

/** What `erase` deleted, or would delete in a dry run. */
export interface Erased {
  readonly threads: number;
  readonly runs: number;
  /** Counts schedules, webhooks, timers, signal inboxes, thread records, store items, residency rules and audit records. */
  readonly documents: number;
  /** Up to 100 remaining runs, threads and documents that still contain the name, for manual review. */
  readonly mentions: readonly string[];
}

/** Run pages are smaller because each record includes its input. */
const runsPerPage = 100;
const threadsPerPage = 1_000;
const maxMentions = 100;
/** How many times a thread's deletion is attempted while new runs keep being admitted to it. */
const maxDeleteAttempts = 10;
const unfinishedStatuses: readonly RunStatus[] = ["queued", "running"];
/** The key prefixes of documents that belong to a run, and of those that belong to a thread. */
const runDocumentPrefixes = ["webhook/", heldWebhookPrefix, auditRecordPrefix] as const;
const threadDocumentPrefixes = [inboxPrefix, threadRecordPrefix, "residency/"] as const;
const schedulePrefix = "schedule/";
/** Marks a thread whose erasure has started, so that its documents can be found after the thread is deleted. */
const markerPrefix = "erasure/";
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/**
 * Erases the runs, threads and documents of a tenant or caller. After any error, call it again to finish.
 *
 * @throws `ThreadBusy` if a run is unfinished and `cancel` is not set.
 * @throws `InvalidArgument` if the name is invalid.
 * @throws `DataLoss` or `FailedPrecondition` if any run or document is unreadable and its owner is therefore unknown.
 * Everything else is erased first.
 * @example
 * const { threads, mentions } = await erase(saver, { tenant: "acme" }, { cancel: true });
 */
export async function erase(saver: Saver, subject: ErasureSubject, options: EraseOptions = {}): Promise<Erased> {
  return await new Erasure(saver, subject, options).run();
}

/** `id` is the document's key without its collection prefix. */
type DocumentVisitor<Result> = (document: StoredDocument, id: string) => Result | Promise<Result>;

class Erasure {
  readonly #saver: Saver;
  readonly #options: EraseOptions;
  readonly #name: string;
  readonly #tenant: string | undefined;
  /** These sets hold only the IDs of one tenant or caller, so they fit in memory. */
  readonly #threads: Set<string> = new Set();
  readonly #runs: Set<string> = new Set();
  readonly #documents: Set<string> = new Set();
  /** The first error from a corrupt document. It is thrown once everything else has been erased. */
  #decodeError: AgentmaticError | undefined;

  constructor(saver: Saver, subject: ErasureSubject, options: EraseOptions) {
    const [field, name] = "tenant" in subject ? ["tenant", subject.tenant] : ["caller", subject.caller];
    if (typeof name !== "string" || name === "") throw invalid(field!, "must be a non-empty string");
    this.#saver = saver;
    this.#options = options;
    this.#name = name;
    this.#tenant = "tenant" in subject ? name : undefined;
    if (this.#tenant !== undefined) checkTenant("tenant", this.#tenant);
  }

  async run(): Promise<Erased> {
    const { dryRun, cancel } = this.#options;
    await this.#assertDecryptable();
    if (!dryRun && !cancel) await this.#assertNoUnfinishedRuns();
    // Delete schedules first, so that they start no new runs during the erasure.
    await this.#removeWhere(schedulePrefix, (document) => this.#ownsSchedule(document));
    for await (const { key, value } of eachDocument(this.#saver, markerPrefix, this.#strictness)) {
      if (decoder.decode(value) === this.#markerValue) await this.#eraseThread(key.slice(markerPrefix.length));
    }
    const threadIds = await this.#findThreads();
    // Audit records are erased first, because they cannot be attributed once their threads are deleted.
    await this.#eraseAuditRecordsOfExpiredRuns(threadIds);
    for (const threadId of threadIds) await this.#eraseThread(threadId);
    await this.#removeWhere(
      itemPrefix,
      (document, id) => this.#ownsId(id) || decodeItemRecord(document).caller === this.#name,
    );
    await this.#eraseLeftoverDocuments();
    await this.#eraseTimers();
    if (!dryRun) {
      if (this.#tenant !== undefined) await this.#eraseUndecryptableDocuments();
      await this.#saver.scrub?.();
    }
    if (this.#decodeError) throw this.#decodeError;
    const mentions = dryRun ? [] : await this.#findMentions();
    return { threads: this.#threads.size, runs: this.#runs.size, documents: this.#documents.size, mentions };
  }

  async #findThreads(): Promise<ReadonlySet<string>> {
    const found = new Set<string>();
    for await (const { spec } of this.#allRuns(this.#strictness)) if (this.#ownsRun(spec)) found.add(spec.threadId);
    for await (const threadId of this.#allThreads()) if (this.#ownsThread(threadId)) found.add(threadId);
    // A thread that has no run yet exists only as a record.
    await this.#visitDocuments(threadRecordPrefix, (document, threadId) => {
      if (this.#ownsThread(threadId) || decodeThreadRecord(document).caller === this.#name) found.add(threadId);
    });
    return found;
  }

  async #eraseAuditRecordsOfExpiredRuns(threadIds: ReadonlySet<string>): Promise<void> {
    await this.#removeWhere(auditRecordPrefix, ({ value }) => {
      const threadId = readLinkedThread(value);
      return threadId !== undefined && threadIds.has(threadId);
    });
  }

  /** Deletes documents that outlived their run or thread, or that another process rewrote after the deletion. */
  async #eraseLeftoverDocuments(): Promise<void> {
    for (const prefix of runDocumentPrefixes)
      await this.#removeWhere(prefix, (_, id) => this.#ownsThread(id) || this.#runs.has(id));
    for (const prefix of threadDocumentPrefixes)
      await this.#removeWhere(prefix, (_, id) => this.#ownsThread(id) || this.#threads.has(id));
  }

  /** A tenant's name is part of these documents' keys, so their owner is known without decrypting them. */
  async #eraseUndecryptableDocuments(): Promise<void> {
    for (const prefix of [
      schedulePrefix,
      itemPrefix,
      markerPrefix,
      ...runDocumentPrefixes,
      ...threadDocumentPrefixes,
    ]) {
      for await (const key of listUndecryptableDocuments(this.#saver, prefix))
        if (this.#ownsThread(key.slice(prefix.length))) await this.#removeByKey(key);
    }
  }

  /** Timers are keyed by time. Those without a run are deleted too, because an erasure that crashed may have left them. */
  async #eraseTimers(): Promise<void> {
    await this.#removeWhere(timerPrefix, async (document) => {
      const { runId, threadId } = decodeTimer(document);
      const isOwned = this.#ownsThread(threadId) || this.#threads.has(threadId);
      const isOrphaned = this.#tenant === undefined && runId !== undefined && !(await this.#saver.getRun(runId));
      return isOwned || isOrphaned;
    });
  }

  async #eraseThread(threadId: string): Promise<void> {
    if (this.#threads.has(threadId)) return;
    this.#threads.add(threadId);
    const { dryRun, cancel, ports = systemPorts } = this.#options;
    const saver = this.#saver;
    const marker = {
      key: `${markerPrefix}${threadId}` as const,
      version: ports.ids.next(),
      value: encoder.encode(this.#markerValue),
    };
    if (!dryRun) {
      const before = await readDocumentVersion(saver, marker.key);
      await writeDocument(saver, { ...marker, expected: before ?? null });
    }
    for (let tries = 1; ; tries++) {
      if (cancel && !dryRun) await this.#cancelRuns(threadId);
      for await (const runId of listRunIds(saver, threadId)) {
        this.#runs.add(runId);
        for (const prefix of runDocumentPrefixes) await this.#removeByKey(prefix + runId);
      }
      if (dryRun) break;
      try {
        await saver.deleteThread(threadId);
        break;
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
        if (cancel && tries < maxDeleteAttempts) continue;
        await saver.deleteDocument(marker.key, marker.version);
        throw thrown;
      }
    }
    // Erase the companion LangGraph thread too, before the marker is removed.
    const companion = stateThreadOf(threadId);
    if (companion && (await saver.head(companion))) await this.#eraseThread(companion);
    // Delete the residency rule after the thread, so that the thread never exists without it.
    for (const prefix of threadDocumentPrefixes) await this.#removeByKey(prefix + threadId);
    if (!dryRun) await saver.deleteDocument(marker.key, marker.version);
  }

  /** Cancelling a run also fences out its worker, in the same store operation. */
  async #cancelRuns(threadId: string): Promise<void> {
    const error = { code: "Cancelled", message: "The run was cancelled because its data is being erased." } as const;
    for await (const { spec } of this.#allRuns({ threadId, statuses: unfinishedStatuses })) {
      await updateRunRecord(this.#saver, spec.runId, (current) =>
        end(current, "cancelled", { checkpointId: null, error }),
      );
    }
  }

  /** Callers cannot be identified without the keys. A store is encrypted as a whole, so checking one run is enough. */
  async #assertDecryptable(): Promise<void> {
    const [first] = await this.#saver.listRuns({ limit: 1, strict: false });
    if (!first || !isEncrypted(first.spec.input)) return;
    throw new AgentmaticError(
      "FailedPrecondition",
      "Cannot erase: the store is encrypted and no keys were given. Wrap the saver with encrypted(), or set AGENTMATIC_ENCRYPTION_KEYS.",
    );
  }

  async #assertNoUnfinishedRuns(): Promise<void> {
    for await (const { spec, state } of this.#allRuns({ statuses: unfinishedStatuses, strict: false })) {
      if (!this.#ownsRun(spec)) continue;
      const text = `Cannot erase: run ${spec.runId} is ${state.status}. Wait for it to finish, or use the cancel option.`;
      throw new AgentmaticError("ThreadBusy", text);
    }
  }

  async #visitDocuments(prefix: string, visit: DocumentVisitor<void>): Promise<void> {
    for await (const document of eachDocument(this.#saver, prefix, this.#strictness)) {
      try {
        await visit(document, document.key.slice(prefix.length));
      } catch (thrown) {
        if (!isUnreadable(thrown)) throw thrown;
        this.#decodeError ??= thrown;
      }
    }
  }

  async #removeWhere(prefix: string, matches: DocumentVisitor<boolean>): Promise<void> {
    await this.#visitDocuments(prefix, async (document, id) => {
      if (await matches(document, id)) await this.#remove(document);
    });
  }

  async #removeByKey(key: string): Promise<void> {
    const version = await readDocumentVersion(this.#saver, key);
    if (version !== undefined) await this.#remove({ key, version });
  }

  async #remove(document: Pick<StoredDocument, "key" | "version">): Promise<void> {
    this.#documents.add(document.key);
    if (this.#options.dryRun) return;
    if (!(await deleteIfUnchanged(this.#saver, document))) await deleteByKey(this.#saver, document.key);
  }

  /** An unreadable record must not block the erasure of the others. The final scan for mentions reports it. */
  get #strictness(): { readonly strict: boolean } {
    return { strict: this.#options.dryRun === true };
  }

  /** Identifies this erasure in the markers that it writes. */
  get #markerValue(): string {
    return `${this.#tenant === undefined ? "caller" : "tenant"} ${this.#name}`;
  }

  #ownsId(id: string): boolean {
    return this.#tenant !== undefined && belongsToTenant(this.#tenant, id);
  }

  #ownsThread(threadId: string): boolean {
    return this.#ownsId(threadOf(threadId) ?? threadId);
  }

  #ownsRun(spec: RunRecord["spec"]): boolean {
    return callersOf(spec).includes(this.#name) || this.#ownsId(spec.runId) || this.#ownsThread(spec.threadId);
  }

  #ownsSchedule({ key, value }: StoredDocument): boolean {
    if (this.#ownsId(key.slice(schedulePrefix.length))) return true;
    const stored = readDocument({ key, value }) as { value?: { run?: { context?: { caller?: string } } } };
    return stored.value?.run?.context?.caller === this.#name;
  }

  /** Scans the remaining runs, thread IDs and documents for the name, because other users' data may refer to it. */
  async #findMentions(): Promise<readonly string[]> {
    const mentions: string[] = [];
    const scan = (what: string, ...texts: readonly string[]) => {
      if (mentions.length < maxMentions && texts.some((text) => text.includes(this.#name))) mentions.push(what);
    };
    for await (const { spec, state } of this.#allRuns({ strict: true })) {
      const { input, settings = new Uint8Array(), ...others } = spec;
      scan(`run ${spec.runId}`, JSON.stringify([others, state]), decoder.decode(input), decoder.decode(settings));
    }
    for await (const threadId of this.#allThreads()) scan(`thread ${threadId}` as const, threadId);
    const otherPrefixes = [schedulePrefix, itemPrefix, timerPrefix, markerPrefix];
    for (const prefix of [...otherPrefixes, ...runDocumentPrefixes, ...threadDocumentPrefixes]) {
      for await (const { key, value } of eachDocument(this.#saver, prefix)) scan(key, key, decoder.decode(value));
    }
    return mentions;
  }

  #allRuns(query: Omit<RunQuery, "limit">): AsyncGenerator<RunRecord, void> {
    return eachRun(this.#saver, { ...query, limit: runsPerPage });
  }

  async *#allThreads(): AsyncGenerator<string, void> {
    for (let after: string | undefined, full = true; full; ) {
      const page = await this.#saver.threads({ limit: threadsPerPage, ...(after === undefined ? {} : { after }) });
      yield* page;
      after = page.at(-1);
      full = page.length === threadsPerPage;
    }
  }
}
