/**
 * Stores each document as one object. Deleting writes a tombstone, because not all endpoints support conditional
 * deletes.
 */

import { AgentmaticError } from "../../../src/errors.ts";
import { sleep } from "../../../src/ports.ts";
import { needsNoTombstone } from "../../../src/run/store/collections.ts";
import {
  checkDocument,
  checkDocumentKey,
  type DocumentPut,
  type DocumentsQuery,
  documentConflict,
  documentRange,
  type StoredDocument,
} from "../../../src/run/store/document-store-interface.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../src/util/backoff.ts";
import type { ListedObject } from "../connection/bucket-client.ts";
import { createObjectCache, type ObjectCache } from "../create-object-cache.ts";
import { pack, unpack, unpackJson } from "../format/object-format.ts";
import type { StoreContext } from "../store-context.ts";
import { listAndLoad } from "./scan-prefix.ts";

interface DocumentObject extends StoredDocument {
  /** Marks a tombstone. */
  readonly gone: boolean;
  readonly etag: string;
}

const maxVersionCacheBytes = 16 * 1024 * 1024;
/** The approximate size of a cache entry, apart from its keys. */
const versionEntryBytes = 256;
/** Enough for the start of an object up to its value, apart from the document's key. */
const versionHeaderBytes = 96;
const maxAttempts = 8;
const conflictBackoff: BackoffPolicy = { initialMs: 5, maxMs: 1_280, jitter: [0.5, 1.5] };

export class S3Documents {
  readonly #store: StoreContext;
  /** Documents without their values, by object key. A listing reveals only ETags, and a version is inside its object. */
  readonly #versions: ObjectCache<DocumentObject> = createObjectCache(maxVersionCacheBytes);

  constructor(store: StoreContext) {
    this.#store = store;
  }

  async get(key: string): Promise<StoredDocument | undefined> {
    checkDocumentKey(key);
    return toDocument(await this.#read(this.#store.keys.document(key)));
  }

  async put(put: DocumentPut): Promise<void> {
    checkDocument(put);
    await this.#replace(put, false);
  }

  async remove(key: string, expected: string): Promise<void> {
    checkDocumentKey(key);
    const found = await this.#read(this.#store.keys.document(key));
    if (!found || found.gone) return;
    // Tombstones of timers and index entries would slow down every poll.
    if (needsNoTombstone(key) && found.version === expected)
      return await this.#store.client.delete([this.#store.keys.document(key)]);
    await this.#replace({ key, version: this.#store.ids.next(), expected, value: new Uint8Array(0) }, true);
  }

  async list(query: DocumentsQuery): Promise<readonly StoredDocument[]> {
    const { keys } = this.#store;
    const { from, after } = documentRange(query);
    const start = after > from ? keys.document(after) : undefined;
    const load = async (listed: ListedObject) =>
      toDocument(await (query.omitValues ? this.#readVersion(listed) : this.#read(listed.key)));
    const documents: StoredDocument[] = [];
    for await (const document of listAndLoad(this.#store, keys.document(from), start, load)) {
      if (documents.push(document) === query.limit) break;
    }
    return documents;
  }

  /**
   * Writes by compare-and-set. Versions are unique, so a read reveals whether a write with a lost response was applied
   * (P7).
   */
  async #replace({ key, version, expected, value }: DocumentPut, gone: boolean): Promise<void> {
    const { client, keys, ports } = this.#store;
    const at = keys.document(key);
    const body = pack("document", { key, version, gone }, [value]);
    for (let tries = 1; tries <= maxAttempts; tries++) {
      const found = await this.#read(at);
      if (found?.version === version) return;
      if ((toDocument(found)?.version ?? null) !== expected) {
        if (gone && found?.gone) return;
        throw documentConflict(key);
      }
      const put = await client.putIf(at, body, found ? { match: found.etag } : "absent");
      if (put.kind === "written") return;
      await sleep(ports.timers, backoffDelayMs(conflictBackoff, tries, ports.random));
    }
    throw new AgentmaticError(
      "Unavailable",
      `Could not confirm the write of document ${key} after ${maxAttempts} attempts. Retry with the same version.`,
    );
  }

  async #readVersion({ key, etag }: ListedObject): Promise<DocumentObject | undefined> {
    const cached = this.#versions.get(key);
    if (cached && cached.etag === etag) return cached;
    const start = await this.#store.client.getStart(key, key.length + versionHeaderBytes);
    if (!start) return undefined;
    const header = unpackJson("document", start.body, key) as Omit<DocumentObject, "value" | "etag"> | undefined;
    const found = header ? { ...header, etag: start.etag } : await this.#read(key);
    const entry = found && { ...found, value: new Uint8Array(0) };
    if (entry) this.#versions.set(key, entry, { size: versionEntryBytes + 2 * key.length });
    return entry;
  }

  async #read(at: string): Promise<DocumentObject | undefined> {
    const fetched = await this.#store.client.get(at);
    if (fetched === undefined || fetched === "same") return undefined;
    const { json, blobs } = unpack("document", fetched.body, at);
    return {
      ...(json as Omit<DocumentObject, "value" | "etag">),
      value: blobs[0] ?? new Uint8Array(0),
      etag: fetched.etag,
    };
  }
}

function toDocument(found: DocumentObject | undefined): StoredDocument | undefined {
  return found && !found.gone ? { key: found.key, version: found.version, value: found.value } : undefined;
}
