import type { Saver } from "../../checkpoint/saver.ts";
import { deleteIfUnchanged, sweepDocuments } from "../../run/store/document-scans-and-updates.ts";
import { decodeInbox, inboxPrefix } from "../../waits/signal-inbox.ts";

export const heldWebhookPrefix = "heldwebhook/";

/**
 * Deletes the signals sent before `beforeMs` to threads that have since been deleted or were never started, and the webhooks
 * held for waiting runs that have been deleted.
 */
export async function deleteOrphanedSignalsAndWebhooks(saver: Saver, beforeMs: number): Promise<void> {
  await sweepDocuments(saver, inboxPrefix, async (inbox) => {
    if (decodeInbox(inbox).lastSentAtMs >= beforeMs) return;
    const runs = await saver.listRuns({ threadId: inbox.key.slice(inboxPrefix.length), limit: 1 });
    if (runs.length === 0) await deleteIfUnchanged(saver, inbox);
  });
  await sweepDocuments(saver, heldWebhookPrefix, async (webhook) => {
    if (!(await saver.getRun(webhook.key.slice(heldWebhookPrefix.length)))) await deleteIfUnchanged(saver, webhook);
  });
}
