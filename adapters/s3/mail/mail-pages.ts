/** Reads and writes the immutable pages of threads' messages. */

import type { Mail } from "../../../src/run/store/thread-claim-types.ts";
import type { BucketClient } from "../connection/bucket-client.ts";
import { createObjectCache, type ObjectCache } from "../create-object-cache.ts";
import { makeBloom, mayContain } from "../format/bloom-filter.ts";
import {
  type MailEntry,
  type MailList,
  type MailPageRef,
  mailSize,
  packMailPage,
  unpackMailPage,
} from "../format/mailbox.ts";
import { MissingObjectError } from "../history/history-reader.ts";

const maxCacheBytes = 16 * 1024 * 1024;

export class MailPages {
  readonly #client: BucketClient;
  readonly #cache: ObjectCache<readonly MailEntry[]> = createObjectCache(maxCacheBytes);

  constructor(client: BucketClient) {
    this.#client = client;
  }

  /** Throws `MissingObjectError` if the page was replaced after the head was read. */
  async read({ objectKey }: MailPageRef): Promise<readonly MailEntry[]> {
    const cached = this.#cache.get(objectKey);
    if (cached) return cached;
    const fetched = await this.#client.get(objectKey);
    if (fetched === undefined || fetched === "same") throw new MissingObjectError(objectKey);
    const entries = unpackMailPage(fetched.body, objectKey);
    this.#cache.set(objectKey, entries, { size: fetched.body.length });
    return entries;
  }

  /** Returns the entries with these keys. It reads only the pages that may have one. */
  async find({ pages, tail }: MailList, keys: readonly string[]): Promise<MailEntry[]> {
    const loaded = await Promise.all(pages.filter(({ bloom }) => mayContain(bloom, keys)).map((ref) => this.read(ref)));
    const wanted = new Set(keys);
    return [...loaded.flat(), ...tail].filter(({ key }) => wanted.has(key));
  }

  async has(list: MailList, key: string): Promise<boolean> {
    return (await this.find(list, [key])).length > 0;
  }

  async write(objectKey: string, entries: readonly MailEntry[]): Promise<MailPageRef> {
    const body = packMailPage(entries);
    await this.#client.put(objectKey, body);
    this.#cache.set(objectKey, entries, { size: body.length });
    return { objectKey, ...mailSize(entries), bloom: makeBloom(new Set(entries.map(({ key }) => key))) };
  }
}

/** Copies the data, so that callers cannot modify the caches. */
export function toMail(seen: number, unconsumed: readonly MailEntry[]): Mail {
  return { seen, messages: unconsumed.map(({ key, data }) => ({ key, data: new Uint8Array(data!) })) };
}
