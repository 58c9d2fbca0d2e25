/** Reads a thread's records, of which any number may have been converted, and tells how each of its runs stands. */

import { isEnding, isTerminal, noteOf } from "../../run/run-record.ts";
import type { ThreadHead } from "../../run/store/thread-claim-types.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readThreadRuns } from "../../storage/waits/thread-runs/read-current-run.ts";
import {
  type Chain,
  currentRecordOf,
  groupIntoChains,
  hasEndedAsPause,
  isHeld,
  linkKindOf,
  type OldRecord,
} from "./chain-links.ts";

export interface OldThread {
  readonly threadId: string;
  /** Not read if all runs have ended. */
  readonly head: ThreadHead | undefined;
  readonly records: readonly OldRecord[];
  readonly chains: readonly Chain[];
  /** The records that a folded run lists, and that an interrupted migration has not deleted yet. */
  readonly folded: readonly OldRecord[];
  /** Rejected answers, and wake-ups that have changed nothing. */
  readonly strays: readonly OldRecord[];
}

export async function readOldThread(saver: Saver, threadId: string): Promise<OldThread> {
  const all = await readThreadRuns(saver, threadId);
  const tickets = new Set(all.flatMap(({ state }) => noteOf(state).formerRecords ?? []).map(({ ticket }) => ticket));
  const records = all.filter(({ ticket }) => !tickets.has(ticket)).sort((a, b) => a.ticket - b.ticket);
  const chains = groupIntoChains(records);
  const hasUnfinished = chains.some((chain) => !isEnding(currentRecordOf(chain).state.status));
  const head = hasUnfinished ? await saver.head(threadId) : undefined;
  const chained = new Set(chains.flat());
  const strays = records.filter((record) => !chained.has(record) && linkKindOf(record));
  return { threadId, head, records, chains, strays, folded: all.filter(({ ticket }) => tickets.has(ticket)) };
}

/** Returns the chain that has this record. */
export async function readChain(saver: Saver, runId: string): Promise<{ chain: Chain; thread: OldThread } | undefined> {
  const record = await saver.getRun(runId, { omitInput: true });
  const thread = record && (await readOldThread(saver, record.spec.threadId));
  const chain = thread?.chains.find((records) => records.some(({ spec }) => spec.runId === runId));
  return chain && { chain, thread: thread! };
}

/** Whether the chain has ended at a pause, and another has changed the thread since. */
export function isReplaced(chain: Chain, thread: OldThread): boolean {
  return findReplacement(chain, thread) !== undefined;
}

/** Returns the record whose input has replaced the pause at which the chain has ended. */
export function findReplacement(chain: Chain, { chains, head }: OldThread): OldRecord | undefined {
  const paused = currentRecordOf(chain);
  if (!hasEndedAsPause(paused) || isHeld(paused)) return undefined;
  let first: OldRecord | undefined;
  for (const other of chains) {
    if (other === chain || other.at(-1)!.ticket < paused.ticket) continue;
    const found = other.find((record) => record.ticket > paused.ticket && hasChangedThread(record, head));
    if (found && found.ticket < (first?.ticket ?? Number.POSITIVE_INFINITY)) first = found;
  }
  return first;
}

function hasChangedThread(record: OldRecord, head: ThreadHead | undefined): boolean {
  const { spec, state } = record;
  const { status, base, outcome } = state;
  if (head?.runId === spec.runId) return true;
  if (status === "succeeded") return !outcome?.skipped;
  if (!isTerminal(status) || base === undefined) return false;
  if (status === "dead") return true;
  if (!outcome?.checkpointId) return false;
  return (
    !isEnding(status) || outcome.checkpointId !== base || (spec.kind === "resume" && linkKindOf(record) !== "wake")
  );
}
