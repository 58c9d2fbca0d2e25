/**
 * Encrypts unconsumed messages and the documents that outlive threads with the current key. Each document is replaced by an ordinary compare-and-set, so a
 * concurrent write or deletion wins, and an interrupted pass leaves every document readable.
 */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { CollectionName, DocumentKey } from "../../run/store/collections.ts";
import { decodeIndexEntry, deleteObsoleteEntries, indexedSuffix, zoneStores } from "../../run/store/document-index.ts";
import { deleteIfUnchanged, eachDocument, isUnreadable } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { decodeValue } from "../checkpoint/codec/state-codec.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { collectionPolicies } from "../retention/collections/collection-policies.ts";
import { isOwnedPolicy } from "../retention/collections/collection-policy.ts";
import { replaceDocument } from "../retention/collections/declared-documents.ts";
import { keyIdOf } from "../saver-wrappers/encryption/cipher.ts";
import type { StoredMessage } from "../waits/messages/stored-messages.ts";
import { eachThreadWithMail, requireEncryptedStore } from "./encrypted-store.ts";

export interface RewrapResult {
  rewrapped: number;
  /** Documents that were being changed, or are about to be. Another pass moves them. */
  busy: number;
  /** Documents that are corrupt or need a missing key. */
  unreadable: number;
}

type RewrapPorts = Pick<Ports, "clock" | "ids">;

/**
 * The other collections go with their thread or run, or mark work in progress, and the versions of some are signals that must not
 * change. New turns reuse a file, so it would keep its key for as long as its chat lasts. Index entries and summaries follow their documents.
 */
export const rewrappedCollections: readonly CollectionName[] = [
  ...(["schedule", "item", "evidence", "residency", "turnfile"] as const),
  ...(["cache", "feature", "graph", "limit", "peers", "queue", "quota", "sweep"] as const),
  ...(["line", "inline", "linecheck", "linepage"] as const),
];

/** A schedule's version identifies its tick, so it must not change while a coordinator fires it. */
const dueMarginMs = 60_000;

/** Throws `FailedPrecondition` if the saver has no keys. */
export async function rewrapDocuments(saver: Saver, ports: RewrapPorts): Promise<RewrapResult> {
  const result: RewrapResult = { rewrapped: 0, busy: 0, unreadable: 0 };
  for (const store of zoneStores(saver)) {
    const rewrap = async (step: () => Promise<keyof RewrapResult | undefined>) => {
      const outcome = await step().catch(toOutcome);
      if (outcome) result[outcome]++;
    };
    for (const collection of rewrappedCollections)
      for await (const { key } of eachOldDocument(store, collection)) await rewrap(() => rewrapOne(store, key, ports));
    // During a rollout, a process that still had the old key first may have indexed a current document.
    for (const collection of ["due", "link"] as const)
      for await (const { key } of eachOldDocument(store, collection))
        await rewrap(() => rewrapIndexed(store, key, ports));
    // A signal may have been sent to a thread that has nothing else.
    for await (const threadId of eachThreadWithMail(store))
      for (const outcome of await rewrapMail(store, threadId, ports).catch((thrown: unknown) => [toOutcome(thrown)]))
        result[outcome]++;
    // The next search writes a summary again.
    for await (const summary of eachOldDocument(store, "itemsummary")) await deleteIfUnchanged(store, summary);
  }
  await deleteObsoleteEntries(saver, new Set(), ports.clock.wallMs());
  return result;
}

/**
 * Returns what has become of each old message. One that is consumed meanwhile stays consumed. A message has no compare-and-set, so that of a
 * lingering task is left alone while its process may still add the outcome.
 */
async function rewrapMail(store: Saver, threadId: string, { clock }: RewrapPorts): Promise<(keyof RewrapResult)[]> {
  const { ciphertext, keyIds } = requireEncryptedStore(store);
  const { messages: stored } = await ciphertext.waits.readMail(threadId);
  const oldKeys = new Set(stored.filter(({ data }) => keyIdOf(data) !== keyIds[0]).map(({ key }) => key));
  if (oldKeys.size === 0) return [];
  const nowMs = clock.wallMs();
  const old = (await store.waits.readMail(threadId)).messages.filter(({ key }) => oldKeys.has(key));
  const outcomes: (keyof RewrapResult)[] = [];
  for (const { key, data } of old) {
    const message = decodeValue(data) as StoredMessage;
    const isBusy = message.type === "task" && !message.outcome && message.aliveUntilMs > nowMs;
    if (!isBusy) await store.waits.replaceMessage(threadId, key, data);
    outcomes.push(isBusy ? "busy" : "rewrapped");
  }
  return outcomes;
}

/** Yields documents with their encrypted values. */
async function* eachOldDocument(store: Saver, collection: CollectionName): AsyncGenerator<StoredDocument, void> {
  const { ciphertext, keyIds } = requireEncryptedStore(store);
  for await (const document of eachDocument(ciphertext, `${collection}/`))
    if (keyIdOf(document.value) !== keyIds[0]) yield document;
}

async function rewrapIndexed(
  store: Saver,
  entryKey: string,
  ports: RewrapPorts,
): Promise<keyof RewrapResult | undefined> {
  const stored = await store.getDocument(entryKey);
  if (!stored) return undefined;
  const { key, version } = decodeIndexEntry(stored);
  if (!rewrappedCollections.includes(collectionOf(key)) || (await store.getDocument(key))?.version !== version)
    return undefined;
  return await rewrapOne(store, key, ports);
}

async function rewrapOne(
  store: Saver,
  key: string,
  { clock, ids }: RewrapPorts,
): Promise<keyof RewrapResult | undefined> {
  const document = await store.getDocument(key);
  if (!document) return undefined;
  const policy = collectionPolicies[collectionOf(key)];
  // This throws for a value that cannot be decoded, which would otherwise be stored without its index entries.
  const { dueMs = Number.POSITIVE_INFINITY } = isOwnedPolicy(policy) ? policy.describe(document) : {};
  if (dueMs < clock.wallMs() + dueMarginMs) return "busy";
  const write = { key: key as DocumentKey, value: document.value, version: nextVersion(document.version, ids.next()) };
  await replaceDocument(store, document, write, clock.wallMs());
  return "rewrapped";
}

/** Keeps the start of the version, in which some collections store their state. */
function nextVersion(version: string, id: string): string {
  const unindexed = version.endsWith(indexedSuffix) ? version.slice(0, -indexedSuffix.length) : version;
  return `${unindexed.split("+")[0]}+${id}`;
}

function collectionOf(key: string): CollectionName {
  return key.slice(0, key.indexOf("/")) as CollectionName;
}

function toOutcome(thrown: unknown): keyof RewrapResult {
  if (AgentmaticError.is(thrown, "Conflict")) return "busy";
  if (isUnreadable(thrown)) return "unreadable";
  throw thrown;
}
