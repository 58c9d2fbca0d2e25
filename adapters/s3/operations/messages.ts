/** Stores, reads and replaces the messages of threads (P38, P39). */

import { acceptsMessages, receiveMessage } from "../../../src/run/lifecycle/pause-transitions.ts";
import type { Mail } from "../../../src/run/store/thread-claim-types.ts";
import type { MailQuery, OutgoingMessage, Sent } from "../../../src/run/store/wait-store-interface.ts";
import { hasRoomFor, mailIsFull } from "../../../src/storage/checkpoint/check-message.ts";
import type { HeadRun } from "../format/log-entries.ts";
import { emptyMailbox, type Mailbox, mailPageKeys, mailSize } from "../format/mailbox.ts";
import { newThread, type ThreadHeadObject } from "../format/thread-head-object.ts";
import type { HeadChangeResult } from "../head/head-store.ts";
import { retryIfRewritten } from "../history/history-reader.ts";
import { toMail } from "../mail/mail-pages.ts";
import { MailboxEditor } from "../mail/mailbox-editor.ts";
import type { StoreContext } from "../store-context.ts";
import { storeWithDueMarker } from "./due-markers.ts";
import { allThreads } from "./list-threads.ts";
import { createMarkerWriter, deleteDueMarker } from "./run-markers.ts";
import { locateRun } from "./runs.ts";
import { listAndLoad } from "./scan-prefix.ts";

interface Delivery extends Sent {
  /** The run that the message has made due, as it was before. */
  readonly madeDue?: HeadRun;
}

export async function send(store: StoreContext, message: OutgoingMessage): Promise<Sent> {
  const { threadId, runId, key } = message;
  const { mailPages } = store;
  const data = new Uint8Array(message.data);
  const writeMarker = createMarkerWriter(store);
  if (runId === undefined) await ensureThread(store, message);
  const { madeDue, ...sent } = await changeMail<Delivery>(store, threadId, async (found, editor) => {
    const thread = found ?? newThread(threadId);
    const { unconsumed, consumed } = thread.mailbox ?? emptyMailbox;
    const recipient = runId ?? thread.activeRun;
    const run = recipient === null ? undefined : await locateRun(store, thread, recipient);
    const status = runId === undefined ? undefined : run?.state.status;
    const answer = (isDuplicate: boolean) => ({ thread: found, result: { status, isDuplicate } });
    if (runId !== undefined && !(run && acceptsMessages(run.state)))
      return answer(run !== undefined && (await mailPages.has(consumed, key)));
    if ((await mailPages.has(consumed, key)) || (await mailPages.has(unconsumed, key))) return answer(true);
    const { count, bytes } = mailSize([...unconsumed.pages, ...unconsumed.tail]);
    if (!hasRoomFor(message, count, bytes)) throw mailIsFull(threadId);

    const added = await editor.add(markUsed(thread, message.atMs), { key, data });
    const state = run && receiveMessage(run.state, message.topic);
    if (!run || !state) return { thread: added, result: { status, isDuplicate: false } };
    const due = await storeWithDueMarker(store, writeMarker, added, { ...run, state });
    return { thread: due, result: { status, isDuplicate: false, madeDue: run } };
  });
  if (madeDue) {
    deleteDueMarker(store, madeDue);
    store.dueTimes.announce(0);
  }
  return sent;
}

/** Creates the thread before any page of it is written, so that its deletion or expiry finds a page that a crash leaves behind. */
async function ensureThread({ heads }: StoreContext, { threadId, atMs }: OutgoingMessage): Promise<void> {
  if ((await heads.readCached(threadId))?.deleted === false) return;
  await heads.change(threadId, (found) => ({
    thread: found?.deleted === false ? found : markUsed(found ?? newThread(threadId), atMs),
    result: undefined,
  }));
}

function markUsed(thread: ThreadHeadObject, atMs: number): ThreadHeadObject {
  return { ...thread, touchedMs: Math.max(thread.touchedMs, atMs), deleted: false };
}

export function readMail(store: StoreContext, threadId: string): Promise<Mail> {
  return readMailbox(store, threadId, async ({ count, unconsumed }) => {
    const pages = await Promise.all(unconsumed.pages.map((ref) => store.mailPages.read(ref)));
    return toMail(count, [...pages.flat(), ...unconsumed.tail]);
  });
}

export function listConsumedKeys(store: StoreContext, threadId: string): Promise<readonly string[]> {
  return readMailbox(store, threadId, async ({ consumed }) => {
    const pages = await Promise.all(consumed.pages.map((ref) => store.mailPages.read(ref)));
    return [...pages.flat(), ...consumed.tail].map(({ key }) => key);
  });
}

export function readReply(store: StoreContext, threadId: string, key: string): Promise<Uint8Array | undefined> {
  return readMailbox(store, threadId, async ({ consumed }) => {
    const [found] = await store.mailPages.find(consumed, [key]);
    return found?.data && new Uint8Array(found.data);
  });
}

export async function replaceMessage(
  store: StoreContext,
  threadId: string,
  key: string,
  replacement: Uint8Array | null,
): Promise<void> {
  const data = replacement && new Uint8Array(replacement);
  await changeMail(store, threadId, async (found, editor) => {
    if (!found) return { thread: found, result: undefined };
    const thread = data
      ? await editor.replace(found, "unconsumed", { key, data })
      : await editor.consume(await editor.replace(found, "consumed", { key }), [{ key }]);
    return { thread, result: undefined };
  });
  // A page that a crash has left behind may have a copy of the old data.
  await deleteOrphanedPages(store, threadId);
}

async function deleteOrphanedPages(store: StoreContext, threadId: string): Promise<void> {
  const listed: string[] = [];
  for await (const key of listAndLoad(store, store.keys.mailPages(threadId), undefined, async ({ key }) => key))
    listed.push(key);
  if (listed.length === 0) return;
  const orphans = await store.heads.change(threadId, (thread) => {
    const used = new Set(mailPageKeys(thread?.mailbox));
    const result = listed.filter((key) => !used.has(key));
    // Writing the head, although unchanged, stops a concurrent writer that is about to use one of these pages.
    return {
      thread: thread && result.length > 0 ? { ...thread } : thread,
      result,
    };
  });
  await store.client.delete(orphans);
}

export async function listThreadsWithMail(store: StoreContext, { after, limit }: MailQuery): Promise<string[]> {
  const ids: string[] = [];
  const start = after === undefined ? undefined : store.keys.head(after);
  for await (const { threadId, mailbox: { unconsumed } = emptyMailbox } of allThreads(store, start)) {
    if (unconsumed.pages.length > 0 || unconsumed.tail.length > 0) ids.push(threadId);
    if (ids.length === limit) break;
  }
  return ids;
}

/** Applies a change of the head that may edit its messages, and then deletes the pages that it has left unused. */
export async function changeMail<T>(
  store: StoreContext,
  threadId: string,
  change: (thread: ThreadHeadObject | undefined, editor: MailboxEditor) => Promise<HeadChangeResult<T>>,
): Promise<T> {
  const editor = new MailboxEditor(store);
  const { thread, result } = await retryIfRewritten(threadId, () =>
    store.heads.change(threadId, async (found) => {
      const changed = await change(found, editor);
      return { thread: changed.thread, result: changed };
    }),
  );
  editor.deleteUnusedPages(thread);
  return result;
}

function readMailbox<T>(store: StoreContext, threadId: string, read: (mailbox: Mailbox) => Promise<T>): Promise<T> {
  return retryIfRewritten(threadId, async () => read((await store.heads.read(threadId))?.mailbox ?? emptyMailbox));
}
