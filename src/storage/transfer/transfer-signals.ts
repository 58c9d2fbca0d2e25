/** Transfers a thread's unconsumed signals, and the keys of the consumed ones. Its resumes stay behind with their runs. */

import { hashJson } from "../../run/request/metadata.ts";
import { damagedDocument } from "../../run/store/document-store-interface.ts";
import { minRememberedKeys } from "../../run/store/wait-store-interface.ts";
import { decodeValue, encodeValue } from "../checkpoint/codec/state-codec.ts";
import { resumeValuesIn } from "../checkpoint/format/decode-stored-interrupts.ts";
import type { Saver, StoredCommit, TaskWrites } from "../checkpoint/saver.ts";
import { idempotencyHashOf } from "../waits/messages/send-signal.ts";
import { type Keyed, readSignals, restoreSignal, type StoredSignal } from "../waits/messages/stored-messages.ts";

/** The signals of a thread, as every release has exported them. */
export interface SignalList {
  readonly format: 1;
  /** Oldest first. One with `isDelivered` has been consumed. Before release 0.9, they had no `key`. */
  readonly signals: readonly (Omit<StoredSignal, "type"> & { readonly key?: string; readonly isDelivered?: true })[];
  /** The keys of recent signals, consumed or not. A signal's ID begins like its key. */
  readonly keys: readonly string[];
}

/** The keys of a thread's other messages are longer. */
const signalKeyPattern = /^[0-9a-f]{24}$/;

export async function listConsumedSignalKeys(saver: Saver, threadId: string): Promise<string[]> {
  const keys = await saver.waits.listConsumedKeys(threadId);
  return keys.filter((key) => signalKeyPattern.test(key)).slice(-minRememberedKeys);
}

export function encodeSignalList(signals: readonly Keyed<StoredSignal>[], consumedKeys: readonly string[]): Uint8Array {
  const keys = [...consumedKeys, ...signals.map(({ key }) => key)];
  const list: SignalList = { format: 1, signals: signals.filter(({ isDiscarded }) => !isDiscarded), keys };
  return encodeValue(list, "signal");
}

/** Throws `DataLoss` if the list is corrupt. */
export function decodeSignalList(bytes: Uint8Array, name: string): SignalList {
  const list = decodeValue(bytes) as SignalList | null;
  if (list?.format === 1 && Array.isArray(list.signals) && Array.isArray(list.keys)) return list;
  throw damagedDocument(name);
}

/** Returns the unconsumed signals of a list as messages. */
export function listUnconsumed({ signals, keys }: SignalList): Keyed<StoredSignal>[] {
  const taken = new Set<string>();
  return signals.flatMap(({ isDelivered, key: ownKey, ...signal }) => {
    if (isDelivered) return [];
    const listed = ownKey ?? keys.find((key) => key.startsWith(signal.id.split("~")[0]!));
    // An earlier release accepted a key again once it had forgotten it, even while its first signal was unconsumed.
    const key = listed === undefined || taken.has(listed) ? hashJson(signal.id, 24) : listed;
    taken.add(key);
    return [{ ...signal, type: "signal" as const, key }];
  });
}

/**
 * Makes the thread remember the keys of the list's consumed signals, so that a sender can still repeat them safely. A store learns a key
 * only from a message, so one that no wait can take stands in for each.
 */
export async function restoreConsumedKeys(saver: Saver, threadId: string, list: SignalList): Promise<void> {
  const unconsumed = new Set(listUnconsumed(list).map(({ key }) => key));
  let present: Keyed<StoredSignal>[] | undefined;
  for (const key of list.keys.filter((key) => !unconsumed.has(key))) {
    const standIn = { type: "signal", id: key, name: "", payload: null, sentAtMs: 0, key } as const;
    if (!(await restoreSignal(saver, threadId, standIn))) {
      // An earlier call may have stopped before it removed its stand-in.
      present ??= await readSignals(saver, threadId);
      if (!present.some((signal) => signal.key === key && signal.name === "")) continue;
    }
    await saver.waits.replaceMessage(threadId, key, null);
  }
}

/** Makes an imported thread remember the idempotency keys in its history. The export's list lacks those that were consumed while it was read. */
export async function restoreDeliveredKeys(
  saver: Saver,
  threadId: string,
  commits: readonly Pick<StoredCommit, "writes">[],
): Promise<void> {
  const keys = [...new Set(commits.flatMap(({ writes }) => readDeliveredKeys(writes)))].slice(-minRememberedKeys);
  await restoreConsumedKeys(saver, threadId, { format: 1, signals: [], keys });
}

function readDeliveredKeys(writes: readonly TaskWrites[]): string[] {
  try {
    return resumeValuesIn(writes).flatMap(({ signalId = "" }) => idempotencyHashOf(signalId) ?? []);
  } catch {
    // An import also copies writes that the engine cannot decode, such as those of LangGraph.js.
    return [];
  }
}

/** Adds an imported thread's signals ahead of those that reached the target first. It can be repeated. */
export async function importSignals(saver: Saver, threadId: string, runId: string, list: SignalList): Promise<void> {
  const present = await readSignals(saver, threadId);
  const imported = listUnconsumed(list);
  const importedIds = new Set(imported.map(({ id }) => id));
  const resend = (signal: Keyed<StoredSignal>) =>
    restoreSignal(saver, threadId, { ...signal, key: hashJson([signal.key, runId], 24) });
  await restoreConsumedKeys(saver, threadId, list);
  // The run that continues an imported thread has another ID.
  for (const { runId: _recipient, ...signal } of imported) {
    if (present.some(({ id, key }) => id === signal.id || key === signal.key)) continue;
    // The rollback of an earlier import has used up the key.
    if (!(await restoreSignal(saver, threadId, signal))) await resend(signal);
  }
  const signals = await readSignals(saver, threadId);
  const ahead = signals.slice(0, signals.findLastIndex(({ id }) => importedIds.has(id)) + 1);
  for (const signal of ahead.filter(({ id }) => !importedIds.has(id))) {
    await resend(signal);
    await saver.waits.replaceMessage(threadId, signal.key, null);
  }
}

/** Removes the signals of a failed import, and returns the thread's others. */
export async function removeImportedSignals(
  saver: Saver,
  threadId: string,
  list: SignalList | undefined,
): Promise<Keyed<StoredSignal>[]> {
  const importedIds = new Set([...(list?.signals.map(({ id }) => id) ?? []), ...(list?.keys ?? [])]);
  const signals = await readSignals(saver, threadId);
  for (const { id, key } of signals) if (importedIds.has(id)) await saver.waits.replaceMessage(threadId, key, null);
  return signals.filter(({ id }) => !importedIds.has(id));
}
