/** Applies a `ContentTransform` to messages and replies. Keys and topics are hashes already, and pass through. */

import type { RunRecord } from "../../../run/run-record.ts";
import type { Mail, Taken } from "../../../run/store/thread-claim-types.ts";
import type { ConsumedMessage, WaitStore } from "../../../run/store/wait-store-interface.ts";
import { checkMessage } from "../../checkpoint/check-message.ts";
import type { ContentTransform } from "./content-transform-interface.ts";
import { messageLocation, replyLocation } from "./value-location.ts";

/** `decodeRecord` resolves with undefined for a record that it cannot read. */
export function transformedWaits(
  inner: WaitStore,
  transform: ContentTransform,
  decodeRecord: (record: RunRecord, omitInput: boolean) => Promise<RunRecord | undefined>,
): WaitStore {
  return {
    async wake(request) {
      const { runs, nextDueMs } = await inner.wake(request);
      // All of them have woken by now, so one that is unreadable must not hide the others. Recovery reports it.
      const decoded = runs.map(async ({ record: stored, claim }) => {
        const record = await decodeRecord(stored, !claim);
        return record ? [{ record, ...(claim && { claim: await decodeClaim(transform, claim) }) }] : [];
      });
      return { runs: (await Promise.all(decoded)).flat(), nextDueMs };
    },
    async send(message) {
      // Empty data would no longer be empty after the transform.
      checkMessage(message);
      const data = await transform.write(message.data, messageLocation(message.threadId, message.key));
      return await inner.send({ ...message, data });
    },
    async replaceRun({ spec: { runId, threadId }, state: { revision } }, { state, spec, active }) {
      const [encodedState, encodedSpec] = await Promise.all([
        transform.writeState(runId, state),
        spec && transform.writeSpec(spec),
      ]);
      // The caller's record is plaintext, so the store gets only what identifies it.
      const run = { spec: { runId, threadId }, state: { revision } };
      const stored = await inner.replaceRun(run, { state: encodedState, spec: encodedSpec, active });
      return stored && (await transform.readRecord(stored, true));
    },
    readMail: async (threadId) => await decodeMail(transform, threadId, await inner.readMail(threadId)),
    listConsumedKeys: (threadId) => inner.listConsumedKeys(threadId),
    async readReply(threadId, key) {
      const reply = await inner.readReply(threadId, key);
      return reply && (await transform.read(reply, replyLocation(threadId, key)));
    },
    async replaceMessage(threadId, key, data) {
      await inner.replaceMessage(threadId, key, data && (await transform.write(data, messageLocation(threadId, key))));
    },
    listThreadsWithMail: (query) => inner.listThreadsWithMail(query),
    listen: (listener) => inner.listen(listener),
  };
}

/** The claim has been made, so it must reach its owner even if its mail is unreadable. The owner's own read then reports that. */
export async function decodeClaim<T extends Taken>(transform: ContentTransform, claim: T): Promise<T> {
  if (!claim.mail?.messages.length) return claim;
  const { mail: stored, ...withoutMail } = claim;
  const mail = await decodeMail(transform, claim.fence.threadId, stored).catch(() => undefined);
  return { ...withoutMail, ...(mail && { mail }) } as T;
}

export function encodeReplies(
  transform: ContentTransform,
  threadId: string,
  consumed: readonly ConsumedMessage[],
): Promise<ConsumedMessage[]> {
  const encode = async ({ key, reply }: ConsumedMessage) =>
    reply ? { key, reply: await transform.write(reply, replyLocation(threadId, key)) } : { key };
  return Promise.all(consumed.map(encode));
}

async function decodeMail(transform: ContentTransform, threadId: string, { seen, messages }: Mail): Promise<Mail> {
  const decoded = messages.map(async ({ key, data }) => ({
    key,
    data: await transform.read(data, messageLocation(threadId, key)),
  }));
  return { seen, messages: await Promise.all(decoded) };
}
