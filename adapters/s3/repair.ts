/** Puts hints in order that a crash left behind, and takes away what nothing names (PROTOCOL.md P12, P23). */
import { epochOf } from "./keys.ts";
import { allThreads } from "./listing.ts";
import { steady } from "./reader.ts";
import { clearRemains, dropUnder } from "./remains.ts";
import type { Store } from "./store.ts";

export interface RepairRequest {
  /** Only threads whose id comes after this one: where the last call stopped. */
  readonly after?: string;
  /** Threads looked at, at most; 1 or more. */
  readonly limit: number;
}

export interface Repaired {
  /** Where to go on; absent once all threads were looked at. */
  readonly after?: string;
  /** Marks of runs that were missing. */
  readonly marked: number;
  /** Objects that nothing named. */
  readonly dropped: number;
}

const noWork = new Uint8Array(0);

export async function repair(store: Store, { after, limit }: RepairRequest): Promise<Repaired> {
  let [seen, marked, dropped] = [0, 0, 0];
  const start = after === undefined ? undefined : store.keys.head(after);
  for await (const { threadId } of allThreads(store, start)) {
    marked += await mark(store, threadId);
    await clearRemains(store, threadId);
    dropped += await collect(store, threadId);
    seen += 1;
    if (seen === limit) return { after: threadId, marked, dropped };
  }
  return { marked, dropped };
}

async function mark(store: Store, threadId: string): Promise<number> {
  const thread = await store.heads.read(threadId);
  let marked = 0;
  for (const { runId, token } of thread?.runs ?? []) {
    const key = store.keys.liveRun(runId, token);
    if (await store.client.get(key)) continue;
    await store.client.put(key, noWork);
    marked += 1;
  }
  return marked;
}

/** An owner of the head's own epoch may be about to name what it has just written; one of an older epoch never will. */
async function collect(store: Store, threadId: string): Promise<number> {
  const { epoch, named } = await steady(threadId, async () => {
    const thread = await store.heads.read(threadId);
    return { epoch: thread?.epoch ?? 0, named: thread ? await store.reader.named(thread) : new Set<string>() };
  });
  return dropUnder(store, store.keys.thread(threadId), ({ key }) => epochOf(key) < epoch && !named.has(key));
}
