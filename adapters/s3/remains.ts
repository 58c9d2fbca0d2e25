/**
 * What a removal lets go of is noted before the head forgets it: after that nothing else would lead to it, and a removal
 * that is cut off would leave a person's data behind for good.
 */
import { isDeleted } from "./changes.ts";
import { listMax } from "./client.ts";
import { steady } from "./reader.ts";
import type { Store } from "./store.ts";
import type { DeletedRun, Thread } from "./thread.ts";

export interface Remains {
  readonly runs: readonly Pick<DeletedRun, "runId" | "token">[];
  readonly keys: readonly string[];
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

/** Before `from` is replaced. */
export async function noteRemains({ client, keys, ids }: Store, from: Thread, remains: Remains): Promise<void> {
  if (remains.runs.length + remains.keys.length === 0) return;
  const note: Note = { ...remains, life: from.life, stamp: from.stamps[0] };
  await client.put(keys.remains(from.threadId) + ids.next(), encoder.encode(JSON.stringify(note)));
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

/** False where its removal may still come about. One that lost against another change finds nothing to take away. */
async function clear(store: Store, threadId: string, note: Note): Promise<boolean> {
  const thread = await store.heads.read(threadId);
  if (!thread || thread.stamps[0] === note.stamp) return false;
  const named = note.keys.length > 0 ? await store.reader.named(thread) : new Set();
  await store.client.delete(note.keys.filter((key) => !named.has(key)));
  const runs = note.runs.filter(({ token }) => thread.life > note.life || isDeleted(thread, token));
  for (let from = 0; from < runs.length; from += buriedAtOnce) {
    await Promise.all(runs.slice(from, from + buriedAtOnce).map((run) => store.records.bury(run)));
  }
  return true;
}
