/** Implements `WaitStore`. Each change of a record or a message is one script on its thread, and any index entry is written before it. */

import type { RunStatus } from "../../../src/run/run-record.ts";
import type { Mail } from "../../../src/run/store/thread-claim-types.ts";
import {
  type MailQuery,
  maxThreadsPerMailQuery,
  type OutgoingMessage,
  type Sent,
  type WaitStore,
} from "../../../src/run/store/wait-store-interface.ts";
import { checkMessage, mailIsFull } from "../../../src/storage/checkpoint/check-message.ts";
import { checkLimit } from "../../../src/storage/checkpoint/store-errors.ts";
import { decodeBytes, encodeBytes } from "../codec/bytes-as-text.ts";
import { decodeMail } from "../codec/mail.ts";
import type { Reply } from "../connection/transport-interface.ts";
import * as index from "../lua/indexes.ts";
import * as scripts from "../lua/messages.ts";
import type { StoreContext } from "../store-context.ts";
import { runWithHint } from "./due-hints.ts";
import { replaceRun } from "./replace-run.ts";
import { wake } from "./wake.ts";

const reads = { trafficClass: "reads" } as const;

export function createWaits(store: StoreContext): WaitStore {
  return {
    wake: (request) => wake(store, request),
    send: (message) => send(store, message),
    replaceRun: (run, change) => replaceRun(store, run, change),
    readMail: (threadId) => readMail(store, threadId),
    listConsumedKeys: (threadId) => listConsumedKeys(store, threadId),
    readReply: (threadId, key) => readReply(store, threadId, key),
    replaceMessage: (threadId, key, data) => replaceMessage(store, threadId, key, data),
    listThreadsWithMail: (query) => listThreadsWithMail(store, query),
    listen: (listener) => store.dueTimes.listen(listener),
  };
}

async function send(store: StoreContext, message: OutgoingMessage): Promise<Sent> {
  const { threadId, runId, key, topic, data, atMs, ignoresLimits } = message;
  checkMessage(message);
  const content = [key, topic, encodeBytes(data), String(data.length), String(atMs), ignoresLimits ? "1" : ""];
  await store.checkIds({ threadId, ...(runId !== undefined && { runId }) });
  const args = [runId ?? "", ...content, store.ports.ids.next()];
  let reply = await runWithHint(store, scripts.send, threadId, ["", ...args]);
  if (reply[0] === "unindexed") {
    // The message creates its thread, which expiry can only find through the index.
    await store.onIndex(index.touchThread, [threadId, String(atMs)]);
    reply = await runWithHint(store, scripts.send, threadId, ["1", ...args]);
    // A concurrent deletion or expiry may have removed the entry between the two steps.
    await store.onIndex(index.touchThread, [threadId, String(atMs)]);
  }
  const [verdict, status] = reply;
  if (verdict === "full") throw mailIsFull(threadId);
  return { status: (status ?? undefined) as RunStatus | undefined, isDuplicate: verdict === "duplicate" };
}

/** Large mail takes several replies. The count comes from the last, so every unconsumed message that it includes has been read. */
async function readMail(store: StoreContext, threadId: string): Promise<Mail> {
  await store.checkIds({ threadId });
  const messages: Mail["messages"][number][] = [];
  for (let cursor: Reply | undefined; ; ) {
    const reply = await store.onThread(scripts.readMail, threadId, cursor ? [String(cursor)] : [], reads);
    const page = decodeMail(reply);
    messages.push(...page.messages);
    cursor = (reply as readonly Reply[])[2];
    if (!cursor) return { seen: page.seen, messages };
  }
}

async function listConsumedKeys(store: StoreContext, threadId: string): Promise<readonly string[]> {
  await store.checkIds({ threadId });
  return ((await store.onThread(scripts.listConsumedKeys, threadId, [], reads)) as readonly Reply[]).map(String);
}

async function readReply(store: StoreContext, threadId: string, key: string): Promise<Uint8Array | undefined> {
  await store.checkIds({ threadId });
  const reply = await store.onThread(scripts.readReply, threadId, [key], reads);
  return reply === null ? undefined : decodeBytes(String(reply));
}

async function replaceMessage(
  store: StoreContext,
  threadId: string,
  key: string,
  data: Uint8Array | null,
): Promise<void> {
  const args = data ? [key, encodeBytes(data), String(data.length)] : [key];
  await store.checkIds({ threadId });
  await store.onThread(data ? scripts.replaceMessage : scripts.eraseMessage, threadId, args);
}

/** Lists every thread, because an index of those with mail would cost each message another round trip. */
async function listThreadsWithMail(store: StoreContext, { after = "", limit }: MailQuery): Promise<readonly string[]> {
  checkLimit(limit, maxThreadsPerMailQuery);
  await store.ready();
  return (await store.onIndex(index.listThreads, [after, String(limit)], reads)) as readonly string[];
}
