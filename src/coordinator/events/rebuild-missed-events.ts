/**
 * Rebuilds missed `updates`, `values` and `checkpoints` events from the store after a broken link or a worker crash
 * (docs/internals/protocol.md, P16).
 */

import {
  type CheckpointBody,
  type CheckpointEventData,
  decodeBody,
  restoreWrites,
  type StoredUpdate,
  selectOutputValues,
  sendTargets,
} from "../../checkpoint/checkpoint-body.ts";
import { encodeEventPayload } from "../../checkpoint/codec/event-payload.ts";
import { decodeChannelValues } from "../../checkpoint/decode-channel-values.ts";
import { isPublished, publishedEvents } from "../../checkpoint/langgraph/hosted-graph-checkpoint-copy.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import { type EventKind, eventOverheadBytes, maxUnreadBytes, type RunEvent } from "../../run/events/run-event.ts";

/** Checkpoints read per page and in total. The total fits a subscriber's buffer. */
const pageSize = 50;
const maxReplayedCheckpoints = 4_000;
/** The most subgraph namespaces searched for missed commits. */
const maxNamespaces = 1_000;

export interface ReplayRange {
  readonly runId: string;
  readonly threadId: string;
  readonly attempt: number;
  readonly kinds: readonly EventKind[];
  /** The last commit whose events were delivered. */
  readonly afterSeq: number;
  /** Whether to include the events of subgraphs. */
  readonly subgraphs: boolean;
}

/** Returns the run's committed events after `afterSeq`, in order. Throws `ResourceExhausted` if there are too many. */
export async function rebuildMissedEvents(saver: Saver, range: ReplayRange): Promise<readonly RunEvent[]> {
  const { threadId, afterSeq, subgraphs } = range;
  // Usually nothing was missed. Returning early also avoids failing on a corrupt checkpoint.
  if (((await saver.head(threadId))?.seq ?? 0) <= afterSeq) return [];
  const namespaces = subgraphs ? await saver.namespaces({ threadId, afterSeq, limit: maxNamespaces }) : [""];
  if (namespaces.length === maxNamespaces) throw replayLimitError(`commits of more than ${maxNamespaces} graphs`);
  const budget = { checkpoints: maxReplayedCheckpoints, bytes: maxUnreadBytes };
  const events: RunEvent[] = [];
  for (const ns of namespaces) await addNamespaceEvents(saver, range, ns, budget, events);
  // The sort is stable, so events of one commit keep their order.
  return events.sort((a, b) => a.seq - b.seq);
}

async function addNamespaceEvents(
  saver: Saver,
  range: ReplayRange,
  ns: string,
  budget: { checkpoints: number; bytes: number },
  events: RunEvent[],
): Promise<void> {
  let before: string | undefined;
  let found = false;
  for (;;) {
    const query = { threadId: range.threadId, ns, limit: pageSize };
    const page = await saver.list(before === undefined ? query : { ...query, before });
    for (const stored of page) {
      const { checkpoint } = stored;
      const isSameRun = checkpoint.runId === range.runId;
      // Checkpoints come newest first, and one run's are contiguous, so the first older run ends the search.
      if (checkpoint.seq <= range.afterSeq || (!isSameRun && found)) return;
      if (--budget.checkpoints < 0) throw replayLimitError(`more than ${maxReplayedCheckpoints} commits`);
      if (!isSameRun) continue;
      found = true;
      for (const event of checkpointEvents(stored, range)) {
        budget.bytes -= event.data.length + eventOverheadBytes;
        if (budget.bytes < 0) throw replayLimitError(`over ${maxUnreadBytes} bytes of events`);
        events.push(event);
      }
    }
    if (page.length < pageSize) return;
    before = page.at(-1)!.checkpoint.checkpointId;
  }
}

function replayLimitError(what: string): AgentmaticError {
  return new AgentmaticError(
    "ResourceExhausted",
    `Cannot replay the run's events: ${what} were missed, which exceeds the replay limit. Read the current state with getState().`,
  );
}

export function checkpointEvents({ checkpoint }: StoredCheckpoint, { runId, attempt, kinds }: ReplayRange): RunEvent[] {
  const { seq, epoch, checkpointId, parentId, step, ns } = checkpoint;
  const origin = { runId, attempt, epoch, seq, ns, node: "", taskId: "" };
  const events: RunEvent[] = [];
  const values = decodeChannelValues(checkpoint);
  const body = decodeBody(checkpoint);
  if (isPublished(checkpoint)) {
    const wanted = publishedEvents(checkpoint, body, values).filter(({ kind }) => kinds.includes(kind));
    return wanted.map(({ kind, node, data }) => ({ ...origin, kind, node, data: encodeEventPayload(data) }));
  }
  const { updates, source, next, sends } = body;
  if (kinds.includes("updates")) {
    for (const [node, data] of updatesOf(updates, values)) {
      events.push({ ...origin, kind: "updates", node, data: encodeEventPayload(data) });
    }
  }
  const wrote = updates === null || updates.some((update) => restoreWrites(update, values).length > 0);
  if (kinds.includes("values") && (source !== "loop" || wrote) && !isFunctionalInput(body)) {
    events.push({ ...origin, kind: "values", data: encodeEventPayload(selectOutputValues(body, values)) });
  }
  if (kinds.includes("checkpoints")) {
    const payload: CheckpointEventData = {
      checkpointId,
      parentId,
      step,
      source,
      next,
      sends: sendTargets(sends),
      values,
    };
    events.push({ ...origin, kind: "checkpoints", data: encodeEventPayload(payload) });
  }
  return events;
}

/** A functional entrypoint has no visible state until it returns. */
function isFunctionalInput({ source, output }: CheckpointBody): boolean {
  return source === "input" && output?.[0] === "__end__";
}

/** Returns each task's update. Unserializable updates become an error event, as in the live stream. */
function updatesOf(
  updates: readonly StoredUpdate[] | null,
  values: Readonly<Record<string, unknown>>,
): [node: string, data: unknown][] {
  if (updates === null) {
    const message = "An update in this superstep was not serializable and cannot be replayed.";
    return [["", { error: { code: "StateNotSerializable", message } }]];
  }
  return updates.map((update) => {
    const [node, , , all] = update;
    const writes = restoreWrites(update, values);
    return [node, all ? writes.map(([channel, value]) => ({ [channel]: value })) : Object.fromEntries(writes)];
  });
}
