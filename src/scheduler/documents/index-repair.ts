/**
 * Restores the index entries that overdue documents have lost. Each step reads only the next few documents, so an idle process's
 * cost does not grow with the collection.
 */
import type { Ports } from "../../ports.ts";
import type { BackgroundReader } from "../../run/residency/background-reader.ts";
import { repairIndexEntries } from "../../run/store/document-index.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { indexedVersionOf } from "../../storage/retention/collections/declared-documents.ts";

const documentsPerStep = 16;

export class IndexRepair {
  readonly #prefix: string;
  readonly #ports: Pick<Ports, "clock">;
  readonly #reader: BackgroundReader | undefined;
  readonly #cursors: Map<DocumentStore, string> = new Map();

  /** Pass a `reader` for documents that hold a run's input. Only a process in the store's zone repairs those. */
  constructor(prefix: string, ports: Pick<Ports, "clock">, reader?: BackgroundReader) {
    this.#prefix = prefix;
    this.#ports = ports;
    this.#reader = reader;
  }

  /** Continues in the store of one zone. Resolves with false if the collection is known to be empty there. */
  async step(store: DocumentStore): Promise<boolean> {
    if (this.#reader && !(await this.#reader.mayScan(store))) return true;
    const prefix = this.#prefix;
    const after = this.#cursors.get(store) ?? prefix;
    const page = await store.listDocuments({ prefix, after, limit: documentsPerStep, strict: false });
    const nowMs = this.#ports.clock.wallMs();
    await Promise.all(page.map((document) => repairIndexEntries(store, indexedVersionOf(document), nowMs)));
    this.#cursors.set(store, page.length < documentsPerStep ? prefix : page.at(-1)!.key);
    return page.length > 0 || after !== prefix;
  }
}
