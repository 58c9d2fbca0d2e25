import type { Ports } from "../../ports.ts";
import { mayRunJob } from "../../run/background-job.ts";
import type { BackgroundReader } from "../../run/residency/background-reader.ts";
import { type CollectionName, documentName } from "../../run/store/collections.ts";
import {
  decodeIndexEntry,
  dueKeyPrefix,
  repairIndexEntries,
  writeGraceMs,
  type ZonedDocuments,
} from "../../run/store/document-index.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { DueTimePoller, type FireOutcome } from "../../run/store/sweeps/due-time-poller.ts";
import { indexedVersionOf } from "../../storage/retention/collections/declared-documents.ts";
import type { IndexRepair } from "./index-repair.ts";

export interface DueDocumentsOptions {
  readonly documents: ZonedDocuments;
  readonly collection: CollectionName;
  readonly ports: Ports;
  /** Documents that other processes write are noticed within this interval. */
  readonly intervalMs: number;
  /** What the documents are, as in "schedules". Appears in warnings. */
  readonly subject: string;
  readonly repair?: IndexRepair;
  /** For documents that hold a run's input. Those that this process may not read are left to others. */
  readonly reader?: BackgroundReader | undefined;
  /** Called again after each interval, until the document is replaced or deleted. */
  readonly handle: (document: StoredDocument) => Promise<void>;
}

export class DueDocuments {
  readonly #options: DueDocumentsOptions;
  readonly #poller: DueTimePoller;

  constructor(options: DueDocumentsOptions) {
    const { collection, repair } = options;
    this.#options = options;
    this.#poller = new DueTimePoller({
      ...options,
      keyPrefix: dueKeyPrefix(`${collection}/`),
      fire: (entry) => this.#fire(entry),
      ...(repair && mayRunJob("indexRepair") && { beforePoll: (store) => repair.step(store) }),
    });
  }

  /** Polls until `close` is called, starting after `delayMs`. */
  start(delayMs?: number): void {
    this.#poller.start(delayMs);
  }

  /** Starts polling after a write. With `dueMs`, polls at once if the document is due before the next poll. */
  onWritten(dueMs: number = Number.POSITIVE_INFINITY): void {
    const { ports, intervalMs } = this.#options;
    if (dueMs <= ports.clock.wallMs() + intervalMs) this.#poller.pollNow();
    else this.#poller.start();
  }

  close(): Promise<void> {
    return this.#poller.close();
  }

  async #fire(entry: StoredDocument): Promise<FireOutcome> {
    const { documents, ports, reader, handle } = this.#options;
    const { key, version, writtenAtMs, scope } = decodeIndexEntry(entry);
    if (reader && !(scope && (await reader.mayRead(documentName(key), scope)))) return "keep";
    const document = await documents.getDocument(key);
    const nowMs = ports.clock.wallMs();
    if (document?.version === version) {
      await handle(document);
      return "keep";
    }
    // The entry is obsolete. Before it is deleted, the current version must have its own.
    if (document) await repairIndexEntries(documents, indexedVersionOf(document), nowMs);
    return writtenAtMs < nowMs - writeGraceMs ? "done" : "retry";
  }
}
