/**
 * What a removal lets go of is noted before the head forgets it: after that nothing else would lead to it, and a removal
 * that is cut off would leave a person's data behind for good.
 */
import { AgentmaticError } from "../../src/errors.ts";
import { isDeleted } from "./changes.ts";
import { listMax } from "./client.ts";
import { steady } from "./reader.ts";
import type { Store } from "./store.ts";
import type { DeletedRun, Thread } from "./thread.ts";

export interface Remains {
  readonly runs: readonly Pick<DeletedRun, "runId" | "token">[];
  /** What the head names before the removal; those go that it names no longer. Of a deletion: the marks of its live runs. */
  readonly keys: readonly string[];
  /** With this the keys begin of what the removal writes, which nothing names if it does not come about. */
  readonly made?: string;
}

/** With the head that the removal was made from. */
interface Note extends Remains {
  readonly life: number;
  readonly stamp: string | undefined;
}

/** Run objects marked as deleted at the same time. */
const buriedAtOnce = 16;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Notes the remains, and then lets `replace` put another head in the place of `from`. */
export async function noted(store: Store, from: Thread, remains: Remains, replace: () => Promise<void>): Promise<void> {
  const { client, keys, ids } = store;
  const note: Note = { ...remains, life: from.life, stamp: from.stamps[0] };
  if (note.runs.length > 0 || note.made !== undefined) {
    await client.put(keys.remains(from.threadId) + ids.next(), encoder.encode(JSON.stringify(note)));
  }
  try {
    await replace();
  } catch (thrown) {
    // Whoever was faster may have cleared the note before all was written that it tells of.
    if (!(thrown instanceof AgentmaticError)) await steady(from.threadId, () => clear(store, from.threadId, note));
    throw thrown;
  }
}

/** Takes away what any removal has noted of the thread, as far as the head has let go of it. */
export async function clearRemains(store: Store, threadId: string): Promise<void> {
  const { client, keys } = store;
  for (const { key } of await client.list(keys.remains(threadId), listMax)) {
    const got = await client.get(key);
    if (got === undefined || got === "same") continue;
    const note = JSON.parse(decoder.decode(got.body)) as Note;
    if (await steady(threadId, () => clear(store, threadId, note))) await client.delete([key]);
  }
}

/** False where its removal may still come about. Of one that lost against another change only what it wrote goes. */
async function clear(store: Store, threadId: string, note: Note): Promise<boolean> {
  const thread = await store.heads.read(threadId);
  if (!thread || thread.stamps[0] === note.stamp) return false;
  if (note.made !== undefined) {
    const named = await store.reader.named(thread);
    await store.client.delete(note.keys.filter((key) => !named.has(key)));
    await dropUnder(store, note.made, ({ key }) => !named.has(key));
  } else if (thread.life > note.life && note.keys.length > 0) await store.client.delete(note.keys);
  const runs = note.runs.filter(({ token }) => thread.life > note.life || isDeleted(thread, token));
  for (let from = 0; from < runs.length; from += buriedAtOnce) {
    await Promise.all(runs.slice(from, from + buriedAtOnce).map((run) => store.records.bury(run)));
  }
  return true;
}

/** Deletes what lies under the prefix and is chosen. Resolves with how many objects went. */
export async function dropUnder(
  store: Store,
  prefix: string,
  chosen: (object: { readonly key: string; readonly modifiedMs: number }) => boolean,
): Promise<number> {
  let after: string | undefined;
  let dropped = 0;
  for (;;) {
    const page = await store.client.list(prefix, listMax, after);
    const keys = page.filter(chosen).map(({ key }) => key);
    if (keys.length > 0) await store.client.delete(keys);
    dropped += keys.length;
    if (page.length < listMax) return dropped;
    after = page.at(-1)!.key;
  }
}
