/**
 * Keeps the format of a custom saver's store in a document, since the number in its identity is its own. The document's version is
 * the format, so reading it needs no encryption key.
 */

import { AgentmaticError } from "../../errors.ts";
import { cachedIdentity } from "../../run/store/cached-identity.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { putIfAbsent, readDocumentVersion, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import type { Saver, SetupOptions } from "./saver.ts";
import { checkFormat, type FormatAccess, storeFormat } from "./store-format.ts";

const key = "feature/format";
const value = new TextEncoder().encode('{"format":1}');
/** Stands for the releases up to 0.8, which wrote no such document. */
const unmarkedFormat = 0;
/** A store without runs still needs a migration if it has any of these. */
const migratedCollections = ["graph/", "schedule/", "thread/"];

const checkedSavers: WeakSet<Saver> = new WeakSet();
/** An edge worker opens a new saver for each request. */
const checkedStoreIds: Set<string> = new Set();

/** Sets up any saver, and throws `FailedPrecondition` if its store has another format. Every process calls this before it writes. */
export async function setUpStore(saver: Saver, options?: SetupOptions): Promise<void> {
  await saver.setup(options);
  const checking = checkCustomSaverFormat(saver);
  if (checking) await checking;
}

/**
 * Marks a custom saver's new store with the current format, and rejects with `FailedPrecondition` if the store has another one.
 * Returns undefined if there is nothing to check: a built-in saver refuses other formats by itself, and a store that is not shared
 * holds only what this process has written.
 */
export function checkCustomSaverFormat(saver: Saver): Promise<void> | undefined {
  if (!saver.waits) return Promise.reject(lacksWaitsError(saver));
  if (!saver.shared || saver.formatAccess || checkedSavers.has(saver)) return undefined;
  const unchecked = zoneStores(saver).filter((store) => !store.formatAccess);
  return Promise.all(unchecked.map(checkZoneStore)).then(() => void checkedSavers.add(saver));
}

/** Returns the access to the format of one zone's store, whether its saver is built in or custom. */
export function formatAccessOf(store: Saver): FormatAccess {
  return (
    store.formatAccess ?? {
      async open() {
        if (!store.waits) throw lacksWaitsError(store);
        await store.setup();
        if (await keepsOwnFormat(store)) return storeFormat;
        const format = await readFormat(store);
        if (format !== undefined) checkFormat(describe(store), format, unmarkedFormat);
        return format;
      },
      write: (format) =>
        retryOnConflict(async () => {
          const expected = (await readDocumentVersion(store, key)) ?? null;
          await writeDocument(store, { key, version: String(format), expected, value });
        }),
    }
  );
}

async function checkZoneStore(store: Saver): Promise<void> {
  const { id } = await cachedIdentity(store);
  if (checkedStoreIds.has(id) || (await keepsOwnFormat(store))) return;
  const format = await readFormat(store);
  if (format === undefined) await putIfAbsent(store, { key, version: String(storeFormat), value });
  else checkFormat(describe(store), format);
  checkedStoreIds.add(id);
}

function lacksWaitsError({ kind }: Saver): AgentmaticError {
  const text = `The ${kind} saver has no "waits", which stores paused runs and their messages. Implement it, and test it with saverCases.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "saver-lacks-waits" } });
}

/** True for a custom saver that forwards its calls to a built-in one. */
async function keepsOwnFormat(store: Saver): Promise<boolean> {
  return !store.shared || (await cachedIdentity(store)).format === storeFormat;
}

/** Returns undefined for a new store. */
async function readFormat(store: Saver): Promise<number | undefined> {
  const marked = await readDocumentVersion(store, key);
  if (marked !== undefined) return Number(marked);
  if (!(await hasData(store))) return undefined;
  // Another process may have marked the new store and written that data since the first read.
  return Number((await readDocumentVersion(store, key)) ?? unmarkedFormat);
}

async function hasData(store: Saver): Promise<boolean> {
  const pages = await Promise.all([
    store.threads({ limit: 1 }),
    store.listRuns({ limit: 1, omitInput: true, strict: true }),
    ...migratedCollections.map((prefix) => store.listDocuments({ prefix, limit: 1, omitValues: true })),
  ]);
  return pages.some((page) => page.length > 0);
}

function describe({ kind }: Saver): string {
  return `The ${kind} store`;
}
