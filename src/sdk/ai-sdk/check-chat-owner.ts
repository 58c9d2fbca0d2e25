/** Keeps users out of each other's chats if the client chooses the thread. */
import { AgentmaticError } from "../../errors.ts";
import { isSameOwner, type Owned, ownerOf } from "../../run/owner.ts";
import type { RunSpec } from "../../run/run-record.ts";
import { listThreadRuns } from "../../run/store/run-store-interface.ts";
import { createThreadRecord, loadThreadRecord } from "../../run/store/thread-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

/**
 * Throws `PermissionDenied` if the thread has another owner. With `claim`, a thread without a record gets one that names the
 * client, so that only one of two users who send the first message at the same time is admitted.
 */
export async function checkChatOwner(
  thread: OpenThread,
  client: Owned & { readonly threadId: string },
  { claim }: { readonly claim: boolean },
): Promise<void> {
  const { saver, ports } = thread;
  const { threadId } = client;
  const record = await loadThreadRecord(saver, threadId);
  const owner = record && namesOwner(record) ? record : await findFirstOwnedRun(saver, threadId);
  if (owner && !isSameOwner(owner, client))
    throw new AgentmaticError(
      "PermissionDenied",
      "This chat ID belongs to another user. Return a threadId from authorize: one for each user, or one that a group shares.",
    );
  if (record || !claim || !namesOwner(client)) return;
  const nowMs = ports.clock.wallMs();
  const own = { ...ownerOf(client), metadata: {}, createdAtMs: owner?.createdAtMs ?? nowMs, updatedAtMs: nowMs };
  if (!(await createThreadRecord(saver, threadId, own, ports.ids.next())))
    await checkChatOwner(thread, client, { claim: false });
}

/** Prefers a run with input, because staff answer approvals under their own names, and the customer's older runs expire. */
async function findFirstOwnedRun(saver: Saver, threadId: string): Promise<RunSpec | undefined> {
  const runs = (await listThreadRuns(saver, threadId, { omitInput: true })).filter(({ spec }) => namesOwner(spec));
  return (runs.find(({ spec }) => spec.kind === "input") ?? runs[0])?.spec;
}

function namesOwner({ user, caller, tenant }: Owned): boolean {
  return Boolean(user || caller || tenant);
}
