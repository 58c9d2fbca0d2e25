/**
 * Indexes the schedules, webhooks, LangGraph crons and thread records that releases before 0.3 stored, and then writes the store's
 * upgrade marker. An SQL migration cannot do this, because it has neither encryption keys nor residency rules.
 *
 * Every step is idempotent, so several processes may upgrade a store at once, and any of them may be killed. A process that has
 * skipped a record, because a rule excludes it or it lacks the key, does not write the marker.
 */

import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { type BackgroundJob, jobIntervalsMs, sweepStartDelayMs } from "../run/background-job.ts";
import { metadataTerms } from "../run/request/metadata.ts";
import { BackgroundReader, unknownScopeDelayMs } from "../run/residency/background-reader.ts";
import type { ResidencyEnforcer } from "../run/residency/residency-enforcer.ts";
import { cachedIdentity } from "../run/store/cached-identity.ts";
import { documentName } from "../run/store/collections.ts";
import { indexedSuffix, repairIndexEntries, storeOf, zoneStores } from "../run/store/document-index.ts";
import {
  deleteByKey,
  eachDocumentPage,
  isUnreadable,
  readDocumentVersion,
  retryOnConflict,
} from "../run/store/document-scans-and-updates.ts";
import { readDocument, type StoredDocument } from "../run/store/document-store-interface.ts";
import { langgraphTenant } from "../run/store/langgraph-thread-ids.ts";
import { schedulePrefix } from "../run/store/schedule-documents.ts";
import { readSweepPosition, writeSweepDocument } from "../run/store/sweep-documents.ts";
import {
  decodeThreadRecord,
  encodeThreadRecord,
  temporaryKey,
  threadRecordPrefix,
} from "../run/store/thread-record.ts";
import { isUpgraded, markUpgraded } from "../run/store/upgrade-marker.ts";
import { webhookPrefix } from "../run/store/webhook-documents.ts";
import type { Saver } from "../storage/checkpoint/saver.ts";
import type { SearchHit, SearchIndex } from "../storage/checkpoint/search-index-interface.ts";
import { namespaceKeyPrefix } from "../storage/long-term-store/item-record.ts";
import { indexedVersionOf, replaceDocument } from "../storage/retention/collections/declared-documents.ts";
import { eachPage } from "../util/each-page.ts";
import { Poller } from "../util/poller.ts";

interface UpgradeContext {
  readonly saver: Saver;
  readonly enforcer: ResidencyEnforcer;
  readonly ports: Ports;
}

type MayRead = (name: string) => Promise<boolean>;

const batchSize = 32;
/** An unfinished upgrade is repeated after a minute, and each further delay is this many times longer, up to the job's interval. */
const backoffFactor = 10;
const positionKey = "sweep/upgrade";
const savePositionMs = 1_000;

/** The stores whose schedules `indexOldSchedules` has scanned in this process. */
const scannedStores: WeakSet<Saver> = new WeakSet();

/** Upgrades each zone's store separately, so that no zone holds up another. */
export function createUpgradeJob(context: UpgradeContext): BackgroundJob {
  const closing = new AbortController();
  const pollers = zoneStores(context.saver).map((store) => createPoller(context, store, closing.signal));
  return {
    start() {
      for (const poller of pollers) poller.start(sweepStartDelayMs);
    },
    async close() {
      closing.abort();
      for (const poller of pollers) void poller.close();
    },
  };
}

/** Call this before deleting a thread, because the deletion finds the thread's schedules only through the index. */
export async function indexOldSchedules(context: UpgradeContext, threadId: string): Promise<void> {
  const store = storeOf<Saver>(context.saver, threadId);
  if (scannedStores.has(store) || (await isUpgraded(store))) return;
  // The deletion cannot wait for a process in the store's zone, so this call acts as if that wait were over.
  await new UpgradePass(context, store).indexSchedules(unknownScopeDelayMs);
  scannedStores.add(store);
}

function createPoller(context: UpgradeContext, store: Saver, signal: AbortSignal): Poller {
  const { ports } = context;
  let passes = 0;
  const poll = async () => {
    const isFirst = passes++ === 0;
    try {
      if (await isUpgraded(store)) return undefined;
      await new UpgradePass(context, store, signal).run(isFirst ? 0 : unknownScopeDelayMs);
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      // A conflict usually means that another process has stored a position, and so is doing the work. An outage at startup
      // is reported by the other jobs.
      if (!signal.aborted && !isFirst && code !== "Conflict")
        ports.logger.log("warn", "Failed to index the data of releases before 0.3; will retry", { code });
    }
    return unknownScopeDelayMs * backoffFactor ** (passes - 1);
  };
  return new Poller({ ports, intervalMs: jobIntervalsMs.storeUpgrade, subject: "unindexed data", poll });
}

/** One attempt to upgrade the store of one zone. */
class UpgradePass {
  readonly #context: UpgradeContext;
  readonly #store: Saver;
  readonly #signal: AbortSignal | undefined;
  readonly #reader: BackgroundReader;
  #skipped = 0;

  constructor(context: UpgradeContext, store: Saver, signal?: AbortSignal) {
    this.#context = context;
    this.#store = store;
    this.#signal = signal;
    this.#reader = new BackgroundReader(context.saver, context.enforcer);
  }

  /** Threads come last, because a temporary thread would expire while the schedule that needs it has no link. */
  async run(waitedMs: number): Promise<void> {
    const store = this.#store;
    await this.indexSchedules(waitedMs);
    await this.#scan(webhookPrefix, async () => true);
    for (const zone of new Set(["", (await cachedIdentity(store)).zone]))
      await this.#scan(namespaceKeyPrefix(zone, langgraphTenant, ["crons"]), () => this.#reader.mayScan(store));
    await (store.searchIndex ? this.#searchThreadRecords(store.searchIndex) : this.#scanThreadRecords());
    this.#signal?.throwIfAborted();
    if (this.#skipped > 0) {
      const text = "Left some records for a process in their region, or with their encryption key, to index";
      return this.#context.ports.logger.log("info", text, { count: this.#skipped });
    }
    await deleteByKey(store, positionKey);
    await markUpgraded(store);
  }

  /** Indexes the schedules. `waitedMs` is how long this process has waited for a process in the store's zone to do it. */
  async indexSchedules(waitedMs: number): Promise<void> {
    // The answer is the same for every schedule of a store, and may take a scan of its residency rules.
    let mayRead: Promise<boolean> | undefined;
    await this.#scan(schedulePrefix, (name) => (mayRead ??= this.#reader.mayReadUnscoped(name, waitedMs)));
  }

  /** The store marks the records that 0.2 indexed without their lists and update times. Writing them again adds those. */
  async #searchThreadRecords(index: SearchIndex): Promise<void> {
    const { ids, clock } = this.#context.ports;
    const rewrite = async (document: StoredDocument) => {
      const write = encodeThreadRecord(documentName(document.key), decodeThreadRecord(document));
      await replaceDocument(this.#store, document, { ...write, version: ids.next() }, clock.wallMs());
    };
    const toKey = (threadId: string) => threadRecordPrefix + threadId;
    for await (const page of eachPage<string>(
      async (last) => (await index.lister?.outdated(last ?? "", batchSize)) ?? [],
    ))
      await this.#visit(page.map(toKey), this.#mayReadThread, rewrite);
    // A store copy rebuilds the search index, which removes those marks, but adds no due times.
    const terms = metadataTerms({ [temporaryKey]: true });
    for await (const page of eachPage<SearchHit>((after) => index.threads({ terms, after, limit: batchSize })))
      await this.#visit(
        page.map(({ id }) => toKey(id)),
        this.#mayReadThread,
      );
  }

  /**
   * Reads every thread record, which may take longer than a process lives. So the scan stores its position, but only while this
   * pass has skipped nothing: the next process relies on all earlier records being indexed.
   */
  async #scanThreadRecords(): Promise<void> {
    const store = this.#store;
    const { ids, clock } = this.#context.ports;
    let expected = await readDocumentVersion(store, positionKey);
    const stored = expected ? await readSweepPosition(store, positionKey).catch(() => undefined) : undefined;
    let savedAtMs = clock.monotonicMs();
    const save = async (after: string) => {
      if (this.#skipped > 0 || clock.monotonicMs() < savedAtMs + savePositionMs) return;
      // An erasure can invalidate only a document that exists, so the first write must not name a thread.
      const position = expected ? { scan: threadRecordPrefix, after } : undefined;
      expected = await writeSweepDocument(
        store,
        ids,
        { key: positionKey, expected },
        { dueMs: 0, attempts: 0, position },
      );
      savedAtMs = clock.monotonicMs();
    };
    await this.#scan(threadRecordPrefix, this.#mayReadThread, stored?.after, save);
  }

  readonly #mayReadThread: MayRead = (threadId) => this.#context.enforcer.mayReadRun({ threadId });

  /** Lists only keys, so that no content arrives before `mayRead` has allowed it, and no undecryptable record goes unnoticed. */
  async #scan(
    prefix: string,
    mayRead: MayRead,
    after = prefix,
    onPage?: (lastKey: string) => Promise<void>,
  ): Promise<void> {
    for await (const page of eachDocumentPage(this.#store, prefix, { after, limit: batchSize, omitValues: true })) {
      const keys = page.filter(({ version }) => !version.endsWith(indexedSuffix)).map(({ key }) => key);
      await this.#visit(keys, mayRead);
      await onPage?.(page.at(-1)!.key);
    }
  }

  async #visit(keys: readonly string[], mayRead: MayRead, upgrade = this.#addEntries): Promise<void> {
    this.#signal?.throwIfAborted();
    const visit = async (key: string) => {
      try {
        if (!(await mayRead(documentName(key)))) return void this.#skipped++;
        const document = await this.#store.getDocument(key);
        if (document) await upgrade(document);
      } catch (thrown) {
        if (!isUnreadable(thrown)) throw thrown;
        this.#skipped++;
      }
    };
    await Promise.all(keys.map((key) => retryOnConflict(() => visit(key))));
  }

  readonly #addEntries = async (document: StoredDocument): Promise<void> => {
    // This throws for ciphertext, which a process without encryption receives. `indexedVersionOf` would silently find no entries.
    readDocument(document);
    // Old releases expired only temporary threads. A fork or an import carries its source's TTL, and a due time would delete it.
    if (document.key.startsWith(threadRecordPrefix) && decodeThreadRecord(document).metadata[temporaryKey] !== true)
      return;
    await repairIndexEntries(this.#store, indexedVersionOf(document), this.#context.ports.clock.wallMs());
  };
}
