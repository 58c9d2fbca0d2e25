/** A collection of JSON values in the document store, versioned for compare-and-set updates. */
import { AgentmaticError } from "../errors.ts";
import type { Ids } from "../ports.ts";
import { isObject } from "../run/request/field-validators.ts";
import {
  type DocumentStore,
  damagedDocument,
  maxDocumentsPerQuery,
  readDocument,
  type StoredDocument,
} from "../run/store/document-store-interface.ts";

export interface DocumentEntry<T> {
  readonly key: string;
  readonly version: string;
  readonly value: T;
}

interface Stored<T> {
  readonly format: number;
  readonly value: T;
}

const format = 1;
/** Limits a scan to one million entries. */
const maxPages = 1_000;
const encoder = new TextEncoder();

export class DocumentCollection<T> {
  readonly #documents: DocumentStore;
  readonly #ids: Ids;
  readonly #prefix: string;

  /** Keys are prefixed with the collection's name. */
  constructor(documents: DocumentStore, ids: Ids, name: string) {
    this.#documents = documents;
    this.#ids = ids;
    this.#prefix = `${name}/`;
  }

  async get(name: string): Promise<DocumentEntry<T> | undefined> {
    const found = await this.#documents.getDocument(this.#prefix + name);
    if (!found) return undefined;
    const { format: storedFormat, value } = read<T>(found);
    if (storedFormat <= format) return { ...found, value };
    const text = `Document ${found.key} has format ${storedFormat}, but this version reads format ${format}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }

  /** Yields entries in key order. Those that need a newer release or a missing key are left to other processes. */
  async *all(): AsyncGenerator<DocumentEntry<T>, void> {
    let after: string | undefined;
    for (let page = 0; page < maxPages; page++) {
      const query = { prefix: this.#prefix, limit: maxDocumentsPerQuery, ...(after === undefined ? {} : { after }) };
      const found = await this.#documents.listDocuments({ ...query, strict: false });
      for (const document of found) {
        const { format: storedFormat, value } = read<T>(document);
        if (storedFormat <= format) yield { ...document, value };
      }
      if (found.length < maxDocumentsPerQuery) return;
      after = found.at(-1)!.key;
    }
  }

  async values(): Promise<readonly T[]> {
    const values: T[] = [];
    for await (const { value } of this.all()) values.push(value);
    return values;
  }

  /** Writes the value if the stored entry still matches `expected` (null means absent). Returns false on a conflict. */
  async put(name: string, value: T, expected: DocumentEntry<T> | null): Promise<boolean> {
    const stored: Stored<T> = { format, value };
    const bytes = encoder.encode(JSON.stringify(stored));
    const put = {
      key: this.#prefix + name,
      version: this.#ids.next(),
      expected: expected?.version ?? null,
      value: bytes,
    };
    return await tryCompareAndSet(this.#documents.putDocument(put));
  }

  /** Deletes the entry. Returns false if it has changed since it was read. */
  async remove({ key, version }: DocumentEntry<T>): Promise<boolean> {
    return await tryCompareAndSet(this.#documents.deleteDocument(key, version));
  }
}

async function tryCompareAndSet(change: Promise<void>): Promise<boolean> {
  try {
    await change;
    return true;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Conflict")) return false;
    throw thrown;
  }
}

/** Throws `DataLoss` if the document is corrupt. The value's fields are not validated. */
function read<T>(document: StoredDocument): Stored<T> {
  const stored = readDocument(document);
  if (stored.format <= format && !isObject(stored.value)) throw damagedDocument(document.key);
  return stored as unknown as Stored<T>;
}
