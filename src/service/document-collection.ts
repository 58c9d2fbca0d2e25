/** A collection of JSON values in the document store, versioned for compare-and-set updates. */
import { AgentmaticError } from "../errors.ts";
import type { Ids, Logger } from "../ports.ts";
import { isObject } from "../run/request/field-validators.ts";
import { type CollectionName, type DocumentWrite, writeDocument } from "../run/store/collections.ts";
import { readDocumentVersion } from "../run/store/document-scans-and-updates.ts";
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

type DocumentVersion = Pick<StoredDocument, "key" | "version">;

interface CollectionOptions<T> {
  /** Returns false for a value that lacks required fields, which then counts as corrupt. */
  readonly isValid?: (value: Partial<T>) => boolean;
  /** Receives the keys of the corrupt documents that a scan skips. */
  readonly logger?: Logger;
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
  readonly #prefix: `${CollectionName}/`;
  readonly #options: CollectionOptions<T>;

  /** Keys are prefixed with the collection's name. */
  constructor(documents: DocumentStore, ids: Ids, name: CollectionName, options: CollectionOptions<T> = {}) {
    this.#options = options;
    this.#documents = documents;
    this.#ids = ids;
    this.#prefix = `${name}/`;
  }

  async get(name: string): Promise<DocumentEntry<T> | undefined> {
    const found = await this.#documents.getDocument(this.#prefix + name);
    if (!found) return undefined;
    const { format: storedFormat, value } = this.#read(found);
    if (storedFormat <= format) return { ...found, value };
    const text = `Document ${found.key} has format ${storedFormat}, but this version reads format ${format}. Upgrade agentmatic.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }

  /** Like `get`, but also finds a corrupt entry, so that it can be replaced or deleted. */
  async getVersion(name: string): Promise<(DocumentVersion & { readonly value?: T }) | undefined> {
    try {
      return await this.get(name);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
      const key = this.#prefix + name;
      const version = await readDocumentVersion(this.#documents, key);
      return version === undefined ? undefined : { key, version };
    }
  }

  /** Yields entries in key order. Skips those that are corrupt, or need a newer release or a missing encryption key. */
  async *all(): AsyncGenerator<DocumentEntry<T>, void> {
    let after: string | undefined;
    for (let page = 0; page < maxPages; page++) {
      const query = { prefix: this.#prefix, limit: maxDocumentsPerQuery, ...(after === undefined ? {} : { after }) };
      const found = await this.#documents.listDocuments({ ...query, strict: false });
      for (const document of found) {
        const stored = this.#readOrLog(document);
        if (stored && stored.format <= format) yield { ...document, value: stored.value };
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

  /** Writes the value if the stored entry still matches `expected` (null means absent). Returns undefined on a conflict. */
  async put(name: string, value: T, expected: DocumentVersion | null): Promise<DocumentEntry<T> | undefined> {
    const stored: Stored<T> = { format, value };
    const bytes = encoder.encode(JSON.stringify(stored));
    const put: DocumentWrite = {
      key: `${this.#prefix}${name}`,
      version: this.#ids.next(),
      expected: expected?.version ?? null,
      value: bytes,
    };
    const isWritten = await tryCompareAndSet(writeDocument(this.#documents, put));
    return isWritten ? { key: put.key, version: put.version, value } : undefined;
  }

  /** Deletes the entry. Returns false if it has changed since it was read. */
  async remove({ key, version }: DocumentVersion): Promise<boolean> {
    return await tryCompareAndSet(this.#documents.deleteDocument(key, version));
  }

  /** Throws `DataLoss` if the document is corrupt. */
  #read(document: StoredDocument): Stored<T> {
    const stored = readDocument(document) as unknown as Stored<T>;
    if (stored.format > format) return stored;
    if (!isObject(stored.value) || this.#options.isValid?.(stored.value) === false) throw damagedDocument(document.key);
    return stored;
  }

  #readOrLog(document: StoredDocument): Stored<T> | undefined {
    try {
      return this.#read(document);
    } catch {
      this.#options.logger?.log("error", "Skipped a corrupt document; replace or delete it", { key: document.key });
      return undefined;
    }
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
