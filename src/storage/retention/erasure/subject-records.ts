/** Finds the threads, runs and documents of one tenant or person. Erasure deletes exactly what export shows. */

import type { AgentmaticError } from "../../../errors.ts";
import {
  type DataSubject,
  hashSubjectKey,
  keysOfOwner,
  keysOfSubject,
  tenantPrefixOf,
} from "../../../run/data-subject.ts";
import { type Owned, tenantOf } from "../../../run/owner.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { documentName } from "../../../run/store/collections.ts";
import { eachDocument, isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import { fromCompanionId } from "../../../run/store/langgraph-thread-ids.ts";
import { eachRun, type RunQuery } from "../../../run/store/run-store-interface.ts";
import { decodeThreadRecord, threadRecordPrefix } from "../../../run/store/thread-record.ts";
import { ownersOf } from "../../checkpoint/erasure/callers-for-erasure.ts";
import { findCompanionByName } from "../../checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { factsOf, type OwnedCollection } from "../collections/declared-documents.ts";
import { listRunIds } from "../deletion/list-run-ids.ts";
import { eachMailbox, type Mailbox } from "./each-mailbox.ts";

export interface SubjectDocument {
  readonly document: StoredDocument;
  /** Set if only part of the document is the subject's: the values of that part and of the rest, if there is any. */
  readonly parts?: { readonly own: Uint8Array; readonly others: Uint8Array | undefined };
}

/** Run pages are smaller because each record includes its input. */
const runsPerPage = 100;
const threadsPerPage = 1_000;

export class SubjectRecords {
  /** These sets hold only the IDs of one tenant or person, so they fit in memory. */
  readonly threads: Set<string> = new Set();
  readonly runs: Set<string> = new Set();
  /** The custom queue keys of the subject's own runs, other than their tenant's name. */
  readonly queueKeys: Set<string> = new Set();
  /** The tenants that have a user of this name, if the subject is a person outside them. */
  readonly namesakeTenants: Set<string> = new Set();
  readonly keys: readonly string[];
  /** The person's name, or else the tenant's. */
  readonly name: string;
  /** The first error from a corrupt document, whose owner is therefore unknown. */
  decodeError: AgentmaticError | undefined;
  readonly #saver: Saver;
  readonly #strict: boolean;
  readonly #hashes: readonly string[];
  readonly #tenant: string | undefined;
  readonly #isWholeTenant: boolean;
  /** Chat IDs start with their user's name, so those of a person named like the tenant look like the tenant's. */
  readonly #namesakeIds: Set<string> = new Set();

  /** @param strict Whether a record that cannot be decrypted is an error, or is skipped. */
  constructor(saver: Saver, subject: DataSubject, strict: boolean) {
    this.keys = keysOfSubject(subject);
    const { user, caller, tenant }: Owned = subject;
    this.name = user ?? caller ?? tenant!;
    this.#saver = saver;
    this.#strict = strict;
    this.#hashes = this.keys.map(hashSubjectKey);
    this.#tenant = tenant ?? (user && caller);
    this.#isWholeTenant = (user ?? caller) === undefined;
  }

  /** Fills `threads` and `runs`. A thread is the subject's if the subject created it or had any run on it. */
  async findThreads(): Promise<void> {
    const [owned, prefixed] = [new Set<string>(), new Set<string>()];
    const consider = (threadId: string, owners: readonly Owned[], runId = threadId) => {
      if (owners.some((owner) => this.isSubject(owner, threadId))) owned.add(threadId);
      if (!this.#hasTenantPrefix(threadId) && !this.#hasTenantPrefix(runId)) return;
      prefixed.add(threadId);
      if (owners.some((owner) => owner.user === this.name && !tenantOf(owner)))
        this.#namesakeIds.add(threadId).add(runId);
    };
    const childThreads = new Map<string, Set<string>>();
    for await (const { spec } of this.allRuns()) {
      consider(spec.threadId, ownersOf(spec), spec.runId);
      if (spec.key && spec.key !== tenantOf(spec) && this.isSubject(spec, spec.threadId)) this.queueKeys.add(spec.key);
      const parent = spec.parent?.threadId;
      if (parent !== undefined) childThreads.set(parent, (childThreads.get(parent) ?? new Set()).add(spec.threadId));
    }
    if (this.#isWholeTenant) for await (const threadId of this.allThreads()) consider(threadId, []);
    // A thread that has no run yet exists only as a record.
    for await (const record of eachDocument(this.#saver, threadRecordPrefix, { strict: this.#strict })) {
      const threadId = documentName(record.key);
      const isKnown = owned.has(threadId) || this.#hasTenantPrefix(threadId);
      consider(
        threadId,
        isKnown ? (factsOf(record).owners ?? []) : (this.#tryDecode(() => [decodeThreadRecord(record)]) ?? []),
      );
    }
    for (const threadId of prefixed)
      if (!this.#namesakeIds.has(fromCompanionId(threadId) ?? threadId)) owned.add(threadId);
    for (const threadId of owned) {
      await this.addThread(threadId);
      // A child is deleted with its parent's thread, even if another user's run started it. The loop visits these too.
      for (const child of childThreads.get(threadId) ?? []) owned.add(child);
    }
  }

  /** Adds a thread with its runs and its companion thread. */
  async addThread(threadId: string): Promise<void> {
    this.threads.add(threadId);
    for await (const runId of listRunIds(this.#saver, threadId)) this.runs.add(runId);
    const companion = await findCompanionByName(this.#saver, threadId);
    if (companion) await this.addThread(companion.threadId);
  }

  /** Yields the subject's documents in a collection. Call `findThreads` first. */
  async *documents(collection: OwnedCollection): AsyncGenerator<SubjectDocument, void> {
    for await (const document of eachDocument(this.#saver, collection.prefix, { strict: this.#strict })) {
      const found = this.select(collection, document);
      if (found) yield found;
    }
  }

  /** Yields the messages to the subject's threads, and the subject's signals to any other. Call `findThreads` first. */
  async *mailboxes(): AsyncGenerator<Mailbox & { readonly isWhole: boolean }, void> {
    for await (const { threadId, messages: all } of eachMailbox(this.#saver, this.#strict)) {
      const isWhole = this.#ownsThread(threadId);
      const messages = isWhole ? all : all.filter((each) => each.type === "signal" && this.isSubject(each, threadId));
      if (isWhole || messages.length > 0) yield { threadId, messages, isWhole };
    }
  }

  /** Returns undefined if nothing in the document is the subject's. */
  select(collection: OwnedCollection, document: StoredDocument): SubjectDocument | undefined {
    if (this.ownsKey(collection, document.key)) return { document };
    return this.#tryDecode(() => {
      const { threadId, owners = [], subjectHashes = [] } = collection.describe(document);
      if (threadId !== undefined && this.#ownsThread(threadId)) return { document };
      if (subjectHashes.some((hash) => this.#hashes.includes(hash))) return { document };
      const isSubject = (owner: Owned) => this.isSubject(owner, threadId ?? documentName(document.key));
      if (!owners.some(isSubject)) return undefined;
      const { filter } = collection;
      if (!filter) return { document };
      return {
        document,
        parts: { own: filter(document, isSubject)!, others: filter(document, (owner) => !isSubject(owner)) },
      };
    });
  }

  /** Whether the key alone shows that a document is the subject's, which works even if it cannot be decrypted. */
  ownsKey({ owner }: OwnedCollection, key: string): boolean {
    const id = documentName(key);
    if (owner === "thread") return this.#ownsThread(id);
    return (owner === "run" && this.runs.has(id)) || (this.#hasTenantPrefix(id) && !this.#namesakeIds.has(id));
  }

  isSubject(owner: Owned, id: string): boolean {
    if (keysOfOwner(owner, fromCompanionId(id) ?? id).some((key) => this.keys.includes(key))) return true;
    const tenant = tenantOf(owner);
    if (tenant && owner.user === this.name && this.#tenant === undefined) this.namesakeTenants.add(tenant);
    return false;
  }

  /** Whether the name may mean the subject in a record of this tenant and these owners, rather than a namesake. */
  mayBeMentionedBy(tenant: string | undefined, owners: readonly Owned[]): boolean {
    if (this.#isWholeTenant || tenant === this.#tenant) return true;
    if (tenant === undefined) return !owners.some(({ user }) => user === this.name);
    return this.#tenant === undefined && !this.namesakeTenants.has(tenant);
  }

  #hasTenantPrefix(id: string): boolean {
    return this.#isWholeTenant && tenantPrefixOf(fromCompanionId(id) ?? id) === this.name;
  }

  /** Iterates over the store's runs, regardless of their owner. */
  allRuns(query: Omit<RunQuery, "limit"> = {}): AsyncGenerator<RunRecord, void> {
    return eachRun(this.#saver, { strict: this.#strict, ...query, limit: runsPerPage });
  }

  /** Iterates over the store's threads, regardless of their owner. */
  async *allThreads(): AsyncGenerator<string, void> {
    for (let after: string | undefined, full = true; full; ) {
      const page = await this.#saver.threads({ limit: threadsPerPage, ...(after === undefined ? {} : { after }) });
      yield* page;
      after = page.at(-1);
      full = page.length === threadsPerPage;
    }
  }

  #ownsThread(threadId: string): boolean {
    const owner = fromCompanionId(threadId) ?? threadId;
    if (this.threads.has(threadId) || this.threads.has(owner)) return true;
    return this.#hasTenantPrefix(threadId) && !this.#namesakeIds.has(owner);
  }

  #tryDecode<T>(decode: () => T): T | undefined {
    try {
      return decode();
    } catch (thrown) {
      if (!isUnreadable(thrown)) throw thrown;
      this.decodeError ??= thrown;
      return undefined;
    }
  }
}
