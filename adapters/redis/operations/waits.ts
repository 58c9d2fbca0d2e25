/** Implements `WaitStore`. Each change of a record or a message is one script on its thread, and any index entry is written before it. */

import { dueState } from "../../../src/run/lifecycle/pause-transitions.ts";
import type { RunRecord, RunStatus } from "../../../src/run/run-record.ts";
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
import { encodePause } from "../codec/run-records.ts";
import type { Reply } from "../connection/transport-interface.ts";
import * as index from "../lua/indexes.ts";
import * as scripts from "../lua/messages.ts";
import { makeDue as makeDueScript } from "../lua/pauses.ts";
import type { StoreContext } from "../store-context.ts";
import { runWithHint } from "./due-hints.ts";
import { wake } from "./wake.ts";

const reads = { trafficClass: "reads" } as const;

export function createWaits(store: StoreContext): WaitStore {
  return {
    wake: (request) => wake(store, request),
    send: (message) => send(store, message),
    makeDue: (run, options) => makeDue(store, run, options?.cancel ?? false),
    readMail: (threadId) => readMail(store, threadId),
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

async function makeDue(store: StoreContext, run: RunRecord, cancel: boolean): Promise<boolean> {
  const { runId, threadId } = run.spec;
  await store.checkIds({ threadId, runId });
  const next = dueState(run, cancel);
  if (!next?.pause) return false;
  const [pause] = encodePause(next.pause);
  const changes = [next.cancelRequested ? "1" : "0", pause, next.pause.scope, run.state.pause ? "" : "1"];
  const args = [runId, String(run.state.revision), ...changes, store.ports.ids.next()];
  const [verdict] = await runWithHint(store, makeDueScript, threadId, args);
  // A run that was due already needs no hint, so `runWithHint` has not announced it.
  if (verdict === "ok" && run.state.pause?.dueMs === 0) store.dueTimes.announce(0);
  return verdict === "ok";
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
