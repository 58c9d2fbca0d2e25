import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { AgentmaticError, checkNames, invalid } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { checkName, checkZone } from "../../../run/ids.ts";
import { ownerOf } from "../../../run/owner.ts";
import { checkContext, checkObject } from "../../../run/request/field-validators.ts";
import { checkSignalName, type SignalOptions, type SignalReceipt } from "../../../run/request/signal-request.ts";
import { InputReaders } from "../../../run/residency/input-readers.ts";
import { isEnding } from "../../../run/run-record.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { fromCompanionId, langgraphPrefix } from "../../../run/store/langgraph-thread-ids.ts";
import type { OutgoingMessage } from "../../../run/store/wait-store-interface.ts";
import { isKeyThread } from "../../../run/workflow-key.ts";
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { claimThreadForTenant } from "../thread-tenant.ts";
import { announceThreadChange } from "../thread-watchers.ts";
import { encodeMessage, readMessages, type SignalSubmission, signalTopic } from "./stored-messages.ts";

/** The limit of one payload. */
export const maxSignalBytes = 49_152;

export interface OutgoingSignal {
  readonly threadId: string;
  readonly name: string;
  readonly payload: unknown;
  readonly options: SignalOptions;
  /** The only run that may take it. */
  readonly runId?: string | undefined;
  /** See `StoredSignal.submission`. */
  readonly submission?: SignalSubmission;
}

/**
 * Stores a signal. The same write makes a run that is waiting for it due.
 *
 * @throws `FailedPrecondition` if the named run has ended, unless the signal repeats one that it has taken.
 */
export async function sendSignal(saver: Saver, signal: OutgoingSignal, ports: Ports): Promise<SignalReceipt> {
  const { threadId, runId, options } = signal;
  checkSignal(signal);
  // The store deduplicates by `key`, which repetitions share. `id` is unique to this call, so that it can recognize its own message.
  const nonce = ports.ids.next();
  const key = signalKey(signal, options.idempotencyKey ?? nonce);
  const id = options.idempotencyKey === undefined ? nonce : `${key}~${nonce}`;
  const message = buildMessage(signal, { id, key }, ports.clock.wallMs());
  const { zone, region } = await cachedIdentity(saver, threadId);
  checkZone(zone, "threadId", threadId);
  if (region !== "") await new InputReaders(saver, threadId, ports).check();
  await claimThreadForTenant(saver, threadId, options, ports, "NotFound", options.user);
  const { status, isDuplicate } = await saver.waits.send(message).catch(async (thrown: unknown) => {
    if (!AgentmaticError.is(thrown, "ResourceExhausted") || !(await makeRoom(saver, threadId))) throw thrown;
    return await saver.waits.send(message);
  });
  if (runId !== undefined && status === undefined)
    throw new AgentmaticError("NotFound", "runId: the thread has no run with this ID.", {
      details: { field: "runId" },
    });
  if (status && isEnding(status) && !isDuplicate)
    throw new AgentmaticError("FailedPrecondition", "The run has ended, and cannot receive a signal.");
  announceThreadChange(saver, threadId);
  // A store that retries after a lost response reports this call's own message as a duplicate. It is none if the stored ID is ours.
  return { duplicate: isDuplicate && options.idempotencyKey !== undefined && !(await isWaiting(saver, threadId, id)) };
}

/** Returns the key of a signal's message, if its sender has chosen an idempotency key. */
export function idempotencyHashOf(signalId: string): string | undefined {
  return /^[0-9a-f]{24}(?=~)/.exec(signalId)?.[0];
}

/** Whether the thread has an unconsumed signal that this one repeats. `sendSignal` does not report that for an ended run. */
export async function repeatsWaitingSignal(saver: Saver, signal: OutgoingSignal): Promise<boolean> {
  const key = signalKey(signal, signal.options.idempotencyKey ?? "");
  return (await readMessages(saver, signal.threadId)).some((message) => message.key === key);
}

async function isWaiting(saver: Saver, threadId: string, signalId: string): Promise<boolean> {
  return (await readMessages(saver, threadId)).some(({ id }) => id === signalId);
}

function checkSignal({ threadId, runId, name, options }: OutgoingSignal): void {
  checkObject("options", options);
  checkNames("signal: ", options, { idempotencyKey: true, caller: true, user: true, tenant: true });
  checkContext(options);
  // No run waits on a companion thread.
  if (fromCompanionId(threadId) !== undefined)
    throw invalid("threadId", `must not start with the reserved prefix "${langgraphPrefix}"`);
  if (runId === undefined && isKeyThread(threadId))
    throw invalid("threadId", "names a key, whose runs each have a thread of their own; use run(id).signal() instead");
  checkSignalName(name);
  const { idempotencyKey } = options;
  if (idempotencyKey === undefined) return;
  if (typeof idempotencyKey !== "string" || idempotencyKey === "")
    throw invalid("idempotencyKey", "must be a non-empty string");
  checkName("idempotencyKey", idempotencyKey);
}

function buildMessage(
  signal: OutgoingSignal,
  { id, key }: Record<"id" | "key", string>,
  atMs: number,
): OutgoingMessage {
  const { threadId, runId, name, payload = null, options, submission } = signal;
  const bytes = encodeValue(payload, "payload").length;
  if (bytes > maxSignalBytes)
    throw invalid("payload", `is ${bytes} bytes, which exceeds the limit of ${maxSignalBytes}; send a reference`);
  const recipient = { ...(runId !== undefined && { runId }), ...(submission && { submission }) };
  const data = encodeMessage({ type: "signal", id, name, payload, sentAtMs: atMs, ...ownerOf(options), ...recipient });
  return { threadId, runId, key, topic: signalTopic(name), data, atMs };
}

/** Release 0.7 ran the runs of a workflow's key on one thread, but a signal for one of them does not repeat a signal for another. */
function signalKey({ threadId, runId, name }: OutgoingSignal, idempotencyKey: string): string {
  const scoped = isKeyThread(threadId) ? JSON.stringify([runId, idempotencyKey]) : idempotencyKey;
  return bytesToHex(sha256(utf8ToBytes(`${name}\n${scoped}`))).slice(0, 24);
}

/** Drops the messages for runs that have ended, and returns whether there were any. Until then, a retry can still take its signals. */
async function makeRoom(saver: Saver, threadId: string): Promise<boolean> {
  let hasDropped = false;
  const byRun = Map.groupBy(await readMessages(saver, threadId), ({ runId }) => runId);
  for (const [runId, messages] of byRun) {
    if (runId === undefined) continue;
    const run = await saver.getRun(runId, { omitInput: true });
    if (run && !isEnding(run.state.status)) continue;
    for (const { key } of messages) await saver.waits.replaceMessage(threadId, key, null);
    hasDropped = true;
  }
  return hasDropped;
}
