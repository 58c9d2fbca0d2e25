/**
 * Keeps the usage that `onRunEnd` has yet to report. Run expiry deletes the early runs of a long chain with their model calls, so it
 * first adds those to a document of the chain's first run.
 */

import type { Ids } from "../../ports.ts";
import { isEnding, type RunRecord } from "../../run/run-record.ts";
import { writeDocument } from "../../run/store/collections.ts";
import { isUnreadable, readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { readUsage, sumUsage, type Usage } from "./read-usage.ts";

/** The usage of a chain's runs from its last ending up to the run with `lastTicket`. */
interface Subtotal {
  readonly lastTicket: number;
  readonly usage: Usage;
}

const format = 1;

/** Returns the runs that follow the last ending among `runs`. */
export function sinceLastEnding(runs: readonly RunRecord[]): readonly RunRecord[] {
  return runs.slice(runs.findLastIndex(({ state }) => isEnding(state.status)) + 1);
}

/** `runs` are those that remain of a chain since its previous ending. There must be at least one. */
export async function readUnreportedUsage(saver: Saver, runs: readonly RunRecord[]): Promise<Usage> {
  const mayHaveSubtotal = runs.length > 1;
  return await addUp(saver, mayHaveSubtotal ? await saver.getDocument(keyOf(runs[0]!)) : undefined, runs);
}

/**
 * Call this before deleting runs of a chain. It counts all paused runs, because a run also stores calls on the checkpoint of the
 * one before it. Throws `Conflict` if another process does the same.
 */
export async function saveUnreportedUsage(saver: Saver, chain: readonly RunRecord[], ids: Ids): Promise<void> {
  const paused = sinceLastEnding(chain).filter(({ state }) => state.status === "interrupted");
  const [first, last] = [chain[0]!, paused.at(-1)];
  // Only deleting the first run deletes the document.
  if (!last || first.spec.runId !== first.spec.runId) return;
  const key = keyOf(first);
  try {
    const stored = await saver.getDocument(key);
    if (stored && decodeSubtotal(stored).lastTicket >= last.ticket) return;
    const subtotal: Subtotal = { lastTicket: last.ticket, usage: await addUp(saver, stored, paused) };
    const value = new TextEncoder().encode(JSON.stringify({ format, ...subtotal }));
    await writeDocument(saver, { key, value, version: ids.next(), expected: stored?.version ?? null });
  } catch (thrown) {
    // The report could not count unreadable calls either, and they must not keep their runs from expiring.
    if (!isUnreadable(thrown)) throw thrown;
  }
}

async function addUp(saver: Saver, stored: StoredDocument | undefined, runs: readonly RunRecord[]): Promise<Usage> {
  const subtotal = stored && decodeSubtotal(stored);
  // A subtotal from before the last ending has been reported.
  if (!subtotal || subtotal.lastTicket < runs[0]!.ticket) return await readUsage(saver, runs);
  const later = runs.filter(({ ticket }) => ticket > subtotal.lastTicket);
  return sumUsage([subtotal.usage, await readUsage(saver, later)]);
}

function decodeSubtotal(document: StoredDocument): Subtotal {
  const { lastTicket, usage } = readVersionedDocument(document, format);
  return { lastTicket, usage } as Subtotal;
}

function keyOf({ spec }: RunRecord): `usage/${string}` {
  return `usage/${spec.runId}`;
}
