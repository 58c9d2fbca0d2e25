/** Pages through the objects under a key prefix, to load or delete them. */

import { type ListedObject, maxListKeys } from "../connection/bucket-client.ts";
import type { StoreContext } from "../store-context.ts";

export const maxConcurrentReads = 32;

export async function* listAndLoad<T>(
  store: StoreContext,
  prefix: string,
  start: string | undefined,
  load: (listed: ListedObject) => Promise<T | undefined>,
): AsyncGenerator<T> {
  let after = start;
  for (;;) {
    const page = await store.client.list(prefix, maxListKeys, after);
    for (let from = 0; from < page.length; from += maxConcurrentReads) {
      for (const found of await Promise.all(page.slice(from, from + maxConcurrentReads).map(load))) {
        if (found !== undefined) yield found;
      }
    }
    if (page.length < maxListKeys) return;
    after = page.at(-1)!.key;
  }
}

/** Deletes the matching objects under a prefix and returns their count. */
export async function deleteUnderPrefix(
  store: StoreContext,
  prefix: string,
  shouldDelete: (object: { readonly key: string; readonly modifiedMs: number }) => boolean,
): Promise<number> {
  let after: string | undefined;
  let dropped = 0;
  for (;;) {
    const page = await store.client.list(prefix, maxListKeys, after);
    const keys = page.filter(shouldDelete).map(({ key }) => key);
    if (keys.length > 0) await store.client.delete(keys);
    dropped += keys.length;
    if (page.length < maxListKeys) return dropped;
    after = page.at(-1)!.key;
  }
}
