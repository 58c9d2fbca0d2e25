/** Rebuilds a run's committed events from its checkpoints, oldest first and one page at a time. */

import type { EventKind, RunEvent } from "../../run/events/run-event.ts";
import { isWriter } from "../../run/former-records.ts";
import { noteOf, type RunSpec } from "../../run/run-record.ts";
import type { RunSummary } from "../../run/run-summary.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { checkpointEvents } from "./checkpoint-events.ts";
import { endOfCommit, isAfter, type Position, PositionCounter } from "./cursor.ts";

/** The number of commits per store read. */
const pageSize = 50;

export interface RebuildEventsOptions {
  readonly kinds: readonly EventKind[];
  /** Whether to include subgraph events. */
  readonly subgraphs: boolean;
  readonly after: Position | undefined;
  /** The number of the last commit to include. */
  readonly upTo: number;
}

export interface PositionedEvent {
  readonly event: RunEvent;
  readonly position: Position;
}

/** Pruned checkpoints yield no events. */
export async function* rebuildEventsFromCheckpoints(
  saver: Saver,
  { runId, threadId }: Pick<RunSpec, "runId" | "threadId">,
  { kinds, subgraphs, after, upTo }: RebuildEventsOptions,
): AsyncGenerator<PositionedEvent, void> {
  if (upTo === 0 || (after && after.seq > upTo)) return;
  const state = (await saver.getRun(runId))?.state;
  if (!state || state.claimSeq === null) return;
  const selection = { runId, attempt: state.attempt, kinds };
  const positions = new PositionCounter();
  let found = false;
  // The cursor's own commit is read again, because it may have more events.
  let afterSeq = after ? after.seq - 1 : await firstSeq(saver, threadId, state.base);
  while (afterSeq < upTo) {
    const page = await saver.commits({ threadId, afterSeq, limit: pageSize });
    for (const { seq, checkpoint, hollow } of page) {
      if (seq > upTo) return;
      const isThisRun = isWriter({ spec: { runId }, state }, checkpoint.runId);
      // Another run can commit during a pause, but not during an attempt.
      if (found && !isThisRun && seq > state.claimSeq) return;
      found ||= isThisRun;
      if (!isThisRun || hollow || (checkpoint.ns !== "" && !subgraphs)) continue;
      const stored = await saver.get(threadId, checkpoint.ns, checkpoint.checkpointId);
      for (const event of stored ? checkpointEvents(stored, selection) : []) {
        const position = positions.next(event);
        if (position && isAfter(position, after)) yield { event, position };
      }
    }
    if (page.length < pageSize) return;
    afterSeq = page.at(-1)!.seq;
  }
}

/** Returns the position at which the part of a migrated run begins that release 0.8 stored under this ticket, or a later one. */
export async function findFormerRecordStart(
  saver: Saver,
  { spec: { threadId }, state }: RunSummary,
  ticket: number | undefined,
): Promise<Position | undefined> {
  const records = noteOf(state).formerRecords ?? [];
  const ids = new Set(
    records.flatMap((record) => (ticket !== undefined && record.ticket >= ticket ? record.runId : [])),
  );
  if (ids.size === 0) return undefined;
  for (let afterSeq = await firstSeq(saver, threadId, state.base); ; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: pageSize });
    for (const { seq, checkpoint } of page) {
      if (ids.has(checkpoint.runId) || seq > (state.claimSeq ?? 0)) return endOfCommit(seq - 1);
      afterSeq = seq;
    }
    if (page.length < pageSize) return endOfCommit(afterSeq);
  }
}

/** Returns the number of the commit that the run started from. */
async function firstSeq(saver: Saver, threadId: string, base: string | null | undefined): Promise<number> {
  if (!base) return 0;
  return (await saver.get(threadId, "", base))?.checkpoint.seq ?? 0;
}
