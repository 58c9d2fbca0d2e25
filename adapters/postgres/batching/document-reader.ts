/** Reads the documents that are requested together, as for a page of search results, in one statement. */
import { checkDocumentKey, type StoredDocument } from "../../../src/run/store/document-store-interface.ts";
import { textArray } from "../sql/array-literals.ts";
import { toDocument } from "../sql/documents.ts";
import type { StoreContext } from "../store-context.ts";

const maxKeys = 100;

export class DocumentReader {
  readonly #store: StoreContext;
  /** The batch that has not been sent yet. Joining one in flight could miss a write that the caller has seen. */
  #open: { readonly keys: string[]; readonly documents: Promise<StoredDocument[]> } | undefined;

  constructor(store: StoreContext) {
    this.#store = store;
  }

  async get(key: string): Promise<StoredDocument | undefined> {
    checkDocumentKey(key);
    // Callers own the bytes that they get, so they cannot share a row.
    if (!this.#open || this.#open.keys.length === maxKeys || this.#open.keys.includes(key)) {
      const keys: string[] = [];
      this.#open = { keys, documents: Promise.resolve(keys).then(() => this.#read(keys)) };
    }
    this.#open.keys.push(key);
    return (await this.#open.documents).find((document) => document.key === key);
  }

  async #read(keys: readonly string[]): Promise<StoredDocument[]> {
    const { client, statements } = this.#store;
    if (this.#open?.keys === keys) this.#open = undefined;
    await this.#store.ready();
    const reading =
      keys.length === 1
        ? client.run(statements.getDocument, keys)
        : client.run(statements.getDocuments, [textArray(keys)]);
    return (await reading).map(toDocument);
  }
}
