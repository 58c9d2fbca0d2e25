/** Counts what each encryption key protects. It fetches stored values but parses only their headers, so it needs none of those keys. */
import type { RunRecord } from "../../run/run-record.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import { eachItem } from "../../util/each-page.ts";
import type { Saver, StoredCommit } from "../checkpoint/saver.ts";
import { collectionPolicies } from "../retention/collections/collection-policies.ts";
import { keyIdOf } from "../saver-wrappers/encryption/cipher.ts";
import { encryptedValuesOfRun } from "../saver-wrappers/encryption/encrypted-saver.ts";
import { eachThreadWithMail, requireEncryptedStore } from "./encrypted-store.ts";

export interface KeyUsage {
  readonly key: string;
  /** `current` encrypts new data, `old` only decrypts, and `missing` is not in the key ring. */
  readonly state: "current" | "old" | "missing";
  /** Threads and runs count under every key that they have a part in. */
  threads: number;
  runs: number;
  /** By collection. */
  readonly documents: Record<string, number>;
}

export interface KeyUsageOptions {
  /** How many threads, runs, and documents of each collection to look at. Default: all. */
  readonly limit?: number;
  /** Fetches only residency rules and graph catalogs, which a process in any region may read. */
  readonly skipsContent?: boolean;
}

const pageSize = 100;

/**
 * Returns the keys of the ring, the current one first, and then those that it lacks.
 *
 * @throws `FailedPrecondition` if the saver has no keys.
 */
export async function countKeyUsage(saver: Saver, options: KeyUsageOptions = {}): Promise<KeyUsage[]> {
  const { limit = Number.POSITIVE_INFINITY, skipsContent } = options;
  const usage = new Map<string, KeyUsage>();
  const usageOf = (key: string, state: KeyUsage["state"] = "missing") =>
    usage.get(key) ?? usage.set(key, { key, state, threads: 0, runs: 0, documents: {} }).get(key)!;
  for (const store of zoneStores(saver)) {
    const { ciphertext, keyIds } = requireEncryptedStore(store);
    for (const [index, key] of keyIds.entries()) usageOf(key, index === 0 ? "current" : "old");
    for (const collection of skipsContent ? ["residency", "graph"] : Object.keys(collectionPolicies)) {
      for await (const { value } of take(limit, eachDocument(ciphertext, `${collection}/`))) {
        for (const { documents } of [...keyIdsOf([value])].map((key) => usageOf(key)))
          documents[collection] = (documents[collection] ?? 0) + 1;
      }
    }
    if (skipsContent) continue;
    for await (const run of take(limit, eachRun(ciphertext)))
      for (const key of keyIdsOf(encryptedValuesOfRun(run))) usageOf(key).runs++;
    for await (const threadId of take(limit, eachThread(ciphertext)))
      for (const key of await readThreadKeys(ciphertext, threadId, limit)) usageOf(key).threads++;
  }
  return [...usage.values()];
}

async function readThreadKeys(store: Saver, threadId: string, limit: number): Promise<Set<string>> {
  const keys = keyIdsOf((await store.waits.readMail(threadId)).messages.map(({ data }) => data));
  const commits = eachItem<StoredCommit>((last) =>
    store.commits({ threadId, afterSeq: last?.seq ?? 0, limit: pageSize }),
  );
  for await (const { checkpoint, writes } of take(limit, commits)) {
    const { body, values, changes = {} } = checkpoint;
    const stored = [body, ...Object.values(values), ...Object.values(changes), ...writes.map(({ data }) => data)];
    for (const key of keyIdsOf(stored)) keys.add(key);
  }
  return keys;
}

function keyIdsOf(values: readonly Uint8Array[]): Set<string> {
  return new Set(values.flatMap((value) => keyIdOf(value) ?? []));
}

function eachRun(store: Saver): AsyncGenerator<RunRecord, void> {
  return eachItem((last) =>
    store.listRuns({ limit: pageSize, omitInput: true, ...(last && { after: last.spec.runId }) }),
  );
}

/** Includes the threads that have only messages. */
async function* eachThread(store: Saver): AsyncGenerator<string, void> {
  yield* eachItem<string>((after) => store.threads({ limit: pageSize, ...(after !== undefined && { after }) }));
  for await (const threadId of eachThreadWithMail(store)) if (!(await store.head(threadId))) yield threadId;
}

async function* take<T>(limit: number, items: AsyncIterable<T>): AsyncGenerator<T, void> {
  let count = 0;
  for await (const item of items) {
    yield item;
    if (++count >= limit) return;
  }
}
