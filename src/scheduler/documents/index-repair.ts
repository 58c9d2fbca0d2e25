/**
 * Indexes the documents that releases before 0.3 wrote, and restores lost entries. After one full scan,
 * each step reads only the next few documents, so an idle process's cost does not grow with the collection.
 */
import type { Ports } from "../../ports.ts";
import type { BackgroundReader } from "../../run/residency/background-reader.ts";
import { documentName } from "../../run/store/collections.ts";
import { indexedSuffix, repairIndexEntries } from "../../run/store/document-index.ts";
import { eachDocument, isUnreadable } from "../../run/store/document-scans-and-updates.ts";
import type { DocumentStore, StoredDocument } from "../../run/store/document-store-interface.ts";
import { indexedVersionOf } from "../../storage/retention/collections/declared-documents.ts";

const documentsPerStep = 16;

interface IndexRepairOptions {
  /** Loads only the documents that were stored without entries, and does not restore the entries of overdue documents. */
  readonly onlyUnindexed?: boolean;
  /** For documents that hold a run's input. Outside the store's zone, it implies `onlyUnindexed`. */
  readonly reader?: BackgroundReader | undefined;
}

export class IndexRepair {
  readonly #keyPrefix: string;
  readonly #ports: Pick<Ports, "clock">;
  readonly #fullScans: Map<DocumentStore, Promise<boolean>> = new Map();
  readonly #cursors: Map<DocumentStore, string> = new Map();
  readonly #options: IndexRepairOptions;
  #firstStepMs: number | undefined;
  #needsFullScan = false;
  #closed = false;

  constructor(keyPrefix: string, ports: Pick<Ports, "clock">, options: IndexRepairOptions = {}) {
    this.#options = options;
    this.#keyPrefix = keyPrefix;
    this.#ports = ports;
  }

  /** Makes the next step read the whole key range, unless this process already has. */
  requireFullScan(): void {
    this.#needsFullScan = true;
  }

  /** Continues in the store of one zone. Resolves with false if the range is empty there. */
  async step(store: DocumentStore): Promise<boolean> {
    this.#firstStepMs ??= this.#ports.clock.wallMs();
    const earlier = this.#fullScans.get(store);
    if (earlier || !this.#needsFullScan) {
      await earlier;
      return await this.#scanNextPage(store);
    }
    const scan = this.#scanAll(store);
    this.#fullScans.set(store, scan);
    scan.catch(() => this.#fullScans.delete(store));
    return await scan;
  }

  close(): void {
    this.#closed = true;
  }

  async #scanAll(store: DocumentStore): Promise<boolean> {
    let hasDocuments = false;
    const batch: StoredDocument[] = [];
    const omitValues = await this.#omitsValues(store);
    for await (const document of eachDocument(store, this.#keyPrefix, { strict: false, omitValues })) {
      if (this.#closed) return false;
      hasDocuments = true;
      if (batch.push(document) === documentsPerStep) await this.#repair(store, batch.splice(0), omitValues);
    }
    await this.#repair(store, batch, omitValues);
    return hasDocuments;
  }

  async #scanNextPage(store: DocumentStore): Promise<boolean> {
    const start = this.#keyPrefix;
    const prefix = start.slice(0, start.indexOf("/") + 1);
    const after = this.#cursors.get(store) ?? start;
    const omitValues = await this.#omitsValues(store);
    const listed = await store.listDocuments({ prefix, after, limit: documentsPerStep, strict: false, omitValues });
    const page = listed.filter(({ key }) => key.startsWith(start));
    await this.#repair(store, page, omitValues);
    this.#cursors.set(store, page.length < documentsPerStep ? start : page.at(-1)!.key);
    return page.length > 0 || after !== start;
  }

  async #omitsValues(store: DocumentStore): Promise<boolean> {
    const { onlyUnindexed = false, reader } = this.#options;
    return onlyUnindexed || (reader !== undefined && !(await reader.mayScan(store)));
  }

  async #repair(store: DocumentStore, documents: readonly StoredDocument[], lackValues: boolean): Promise<void> {
    const nowMs = this.#ports.clock.wallMs();
    const repairs = documents.map(async (listed) => {
      const document = lackValues ? await this.#loadIfUnindexed(store, listed) : listed;
      if (document) await repairIndexEntries(store, indexedVersionOf(document), nowMs);
    });
    await Promise.all(repairs);
  }

  async #loadIfUnindexed(store: DocumentStore, { key, version }: StoredDocument): Promise<StoredDocument | undefined> {
    if (version.endsWith(indexedSuffix)) return undefined;
    const { reader } = this.#options;
    const waitedMs = this.#ports.clock.wallMs() - this.#firstStepMs!;
    if (reader && !(await reader.mayReadUnscoped(documentName(key), waitedMs))) return undefined;
    try {
      return await store.getDocument(key);
    } catch (thrown) {
      if (isUnreadable(thrown)) return undefined;
      throw thrown;
    }
  }
}
