import { AgentmaticError, checkNames, invalid } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { wakeRunId } from "../../../run/chain-links.ts";
import { checkZone } from "../../../run/ids.ts";
import { checkContext, checkObject } from "../../../run/request/field-validators.ts";
import type { SignalOptions, SignalReceipt } from "../../../run/request/signal-request.ts";
import { InputReaders } from "../../../run/residency/input-readers.ts";
import { isEnding } from "../../../run/run-record.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { writeDocument } from "../../../run/store/collections.ts";
import { fromCompanionId, langgraphPrefix } from "../../../run/store/langgraph-thread-ids.ts";
import { encodeTimer, type Timer } from "../../../run/store/timer-documents.ts";
import { isKeyThread } from "../../../run/workflow-key.ts";
import { mayRollBack } from "../../checkpoint/read/may-roll-back.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { readRunStanding, standingReader } from "../chain/run-standing.ts";
import { pendingWaits, readWaitingHead } from "../pending-waits.ts";
import type { SeenThread } from "../read-wait-status.ts";
import { SignalInbox } from "../signal-inbox.ts";
import { claimThreadForTenant } from "../thread-tenant.ts";

/** Far longer than a send takes, so that the recovery timer does not fire before the signal is stored. */
const recoveryDelayMs = 30_000;

export interface OutgoingSignal {
  readonly threadId: string;
  readonly name: string;
  readonly payload: unknown;
  readonly options: SignalOptions;
  /** The only run that may take it. */
  readonly runId?: string | undefined;
}

/**
 * Stores a signal, and wakes the run that is waiting for it. A run that starts waiting after this has read the thread finds the
 * signal through a timer of its own.
 *
 * @param fire Fires the run's timer without storing it, and resolves with whether it has. Otherwise the timer is stored, and the
 * result has the run's ID.
 */
export async function sendSignal(
  saver: Saver,
  { threadId, name, payload, options, runId: recipient }: OutgoingSignal,
  ports: Ports,
  fire?: (timer: Timer, seen: SeenThread) => Promise<boolean>,
): Promise<SignalReceipt & { readonly runId: string | undefined }> {
  checkObject("options", options);
  checkNames("signal: ", options, { idempotencyKey: true, caller: true, user: true, tenant: true });
  checkContext(options);
  // The waits of a companion thread cannot be decoded, so its recovery timer would be retried forever.
  if (fromCompanionId(threadId) !== undefined)
    throw invalid("threadId", `must not start with the reserved prefix "${langgraphPrefix}"`);
  if (recipient === undefined && isKeyThread(threadId))
    throw invalid("threadId", "names a key, whose runs each have a thread of their own; use run(id).signal() instead");
  const { zone, region } = await cachedIdentity(saver, threadId);
  checkZone(zone, "threadId", threadId);
  if (region !== "") await new InputReaders(saver, threadId, ports).check();
  await claimThreadForTenant(saver, threadId, options, ports, "NotFound", options.user);
  // This timer wakes the thread if the process dies after it has stored the signal.
  const recovery = encodeTimer({ dueMs: ports.clock.wallMs() + recoveryDelayMs, threadId }, ports.ids);
  await writeDocument(saver, recovery);
  // If this fails, the timer fires once without effect.
  const deleteRecovery = () => saver.deleteDocument(recovery.key, recovery.version).catch(() => undefined);
  try {
    const inbox = new SignalInbox(saver, threadId, ports);
    const append = () => inbox.append(name, payload, options.idempotencyKey, options, recipient);
    const isNew = await append().catch(async (thrown: unknown) => {
      if (AgentmaticError.is(thrown, "ResourceExhausted") && (await makeRoom(saver, inbox))) return await append();
      throw thrown;
    });
    // A duplicate wakes the run too, because the first call may have failed before it did.
    const seen = { head: await readWaitingHead(saver, threadId), inbox: inbox.lastStored };
    const runId = findWaitingRunId(seen.head, name);
    const hasFired = runId !== undefined && (await fire?.({ runId, threadId }, seen).catch(() => false));
    if (runId !== undefined && !hasFired) await storeTimer(saver, { runId, threadId }, ports);
    await deleteRecovery();
    const lacksWakeRun = hasFired && (await mayLackWakeRun(saver, runId));
    if (lacksWakeRun) await storeTimer(saver, { runId, threadId }, ports);
    return { duplicate: !isNew, runId: hasFired && !lacksWakeRun ? undefined : runId };
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "InvalidArgument", "ResourceExhausted")) await deleteRecovery();
    throw thrown;
  }
}

/** Drops the signals of runs that have ended, and returns whether there were any. Until then, a retry can still take them. */
async function makeRoom(saver: Saver, inbox: SignalInbox): Promise<boolean> {
  const reader = standingReader(saver);
  const ended = new Set<string>();
  for (const runId of new Set((await inbox.list()).flatMap((signal) => signal.runId ?? []))) {
    const run = await reader.getRun(runId);
    if (!run || isEnding((await readRunStanding(reader, run)).status)) ended.add(runId);
  }
  if (ended.size > 0) await inbox.dropSignalsFor(ended);
  return ended.size > 0;
}

/** Sets an immediate timer for the run that is waiting for a signal on the thread, if any, and returns its ID. */
export async function setSignalTimer(saver: Saver, threadId: string, ports: Ports): Promise<string | undefined> {
  const runId = findWaitingRunId(await readWaitingHead(saver, threadId));
  if (runId !== undefined) await storeTimer(saver, { runId, threadId }, ports);
  return runId;
}

/** Without `name`, a wait for any signal counts. */
function findWaitingRunId(head: StoredCheckpoint | undefined, name?: string): string | undefined {
  const waits = pendingWaits(head).filter(({ wait, owner }) => owner && wait.kind === "signal");
  return waits.find(({ wait }) => name === undefined || wait.signal === name)?.owner;
}

/** A failover can lose the wake run and keep the deletion of the recovery timer (P32). */
async function mayLackWakeRun(saver: Saver, runId: string): Promise<boolean> {
  return mayRollBack(saver) && !(await saver.getRun(wakeRunId(runId), { omitInput: true }).catch(() => undefined));
}

function storeTimer(saver: Saver, timer: Timer, { clock, ids }: Ports): Promise<void> {
  return writeDocument(saver, encodeTimer({ dueMs: clock.wallMs(), ...timer }, ids));
}
