/**
 * The one way in which a run's entry leaves the index: it is marked, its thread is seen to have no such run, and it goes if it
 * still has its mark. Whoever reserves the entry meanwhile wipes the mark, so that no record is left without its entry, however
 * late each of the three steps comes (P12).
 */
import * as index from "./indexes.ts";
import { absent } from "./scripts.ts";
import type { Store } from "./store.ts";

/** Entries in one script, which holds up all others. */
const entriesMax = 1_000;
/** Evictions of more go one after the other: hundreds at once would stand before this client's commits for a second. */
const fewMax = 50;

interface Eviction {
  /** Of an admission that needs its entry no more. */
  readonly token?: string;
  /** Admissions that are on their way are barred from making their record; without it their entries stay. */
  readonly bar?: boolean;
}

/** Takes the entries of those runs away that the thread does not have. */
export async function evict(
  store: Store,
  threadId: string,
  runIds: readonly string[],
  how: Eviction = {},
): Promise<void> {
  for (let from = 0; from < runIds.length; from += entriesMax) {
    const step = () => evictPart(store, threadId, runIds.slice(from, from + entriesMax), how);
    await (runIds.length > fewMax ? store.evictions.run("", step) : step());
  }
}

async function evictPart(store: Store, threadId: string, runIds: readonly string[], how: Eviction): Promise<void> {
  const mode = how.bar ? "bar" : "";
  const args = [threadId, mode, how.token ?? "", store.ports.ids.next(), ...runIds];
  const marked = (await store.onIndex(index.mark, args)) as readonly string[];
  if (marked.length === 0) return;
  const empty = (await store.onThread(absent, threadId, [mode, ...marked])) as readonly string[];
  if (empty.length > 0) await store.onIndex(index.evict, [threadId, ...empty]);
}
