/** A collection of JSON values in the document store, versioned for compare-and-set updates. */
import { AgentmaticError } from "../../errors.ts";
import type { Logger, Ports } from "../../ports.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { CollectionName } from "../../run/store/collections.ts";
import { eachDocument, readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, damagedDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import {
  findDocument,
  removeDocument,
  replaceDocument,
} from "../../storage/retention/collections/declared-documents.ts";

export interface DocumentEntry<T> {
  readonly document: StoredDocument;
  readonly value: T;
}

type DocumentVersion = Pick<DocumentEntry<unknown>, "document">;

interface CollectionOptions<T> {
  /** Returns false for a value that lacks required fields, which then counts as corrupt. */
  readonly isValid?: (value: Partial<T>) => boolean;
  /** Receives the keys of the corrupt documents that a scan skips. */
  readonly logger?: Logger;
}

const format = 1;
const encoder = new TextEncoder();

export class DocumentCollection<T> {
  readonly #documents: DocumentStore;
  readonly #ports: Pick<Ports, "clock" | "ids">;
  readonly #prefix: `${CollectionName}/`;
  readonly #options: CollectionOptions<T>;

  /** Keys are prefixed with the collection's name. */
  constructor(
    documents: DocumentStore,
    ports: Pick<Ports, "clock" | "ids">,
    name: CollectionName,
    options: CollectionOptions<T> = {},
  ) {
    this.#options = options;
    this.#documents = documents;
    this.#ports = ports;
    this.#prefix = `${name}/`;
  }

  async get(name: string): Promise<DocumentEntry<T> | undefined> {
    const found = await this.#documents.getDocument(this.#prefix + name);
    return found && this.decode(found);
  }

  /** Like `get`, but also finds a corrupt entry, so that it can be replaced or deleted. */
  async getVersion(name: string): Promise<(DocumentVersion & { readonly value?: T }) | undefined> {
    try {
      return await this.get(name);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
      const document = await findDocument(this.#documents, this.#prefix + name);
      return document && { document };
    }
  }

  /** Returns all readable values in key order. */
  async values(): Promise<readonly T[]> {
    const values: T[] = [];
    const documents = eachDocument(this.#documents, this.#prefix, { strict: false });
    for await (const value of this.decodeEach(documents)) values.push(value);
    return values;
  }

  /** Skips the documents that are corrupt, or need a newer release or a missing encryption key. */
  async *decodeEach(documents: AsyncIterable<StoredDocument>): AsyncGenerator<T, void> {
    for await (const document of documents) {
      try {
        yield this.decode(document).value;
      } catch (thrown) {
        if (AgentmaticError.is(thrown, "DataLoss"))
          this.#options.logger?.log("error", "Skipped a corrupt document; replace or delete it", { key: document.key });
      }
    }
  }

  /** Writes the value if the stored entry still matches `expected` (null means absent). Returns undefined on a conflict. */
  async put(name: string, value: T, expected: DocumentVersion | null): Promise<DocumentEntry<T> | undefined> {
    const { ids, clock } = this.#ports;
    const bytes = encoder.encode(JSON.stringify({ format, value }));
    const write = { key: `${this.#prefix}${name}`, version: ids.next(), value: bytes } as const;
    try {
      return { document: await replaceDocument(this.#documents, expected?.document, write, clock.wallMs()), value };
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "Conflict")) return undefined;
      throw thrown;
    }
  }

  /** Deletes the entry. Returns false if it has changed since it was read. */
  remove({ document }: DocumentVersion): Promise<boolean> {
    return removeDocument(this.#documents, document);
  }

  /** Throws `DataLoss` if the document is corrupt, and `FailedPrecondition` if it needs a newer release. */
  decode(document: StoredDocument): DocumentEntry<T> {
    const value = readVersionedDocument(document, format).value as T;
    if (!isObject(value) || this.#options.isValid?.(value) === false) throw damagedDocument(document.key);
    return { document, value };
  }
}
