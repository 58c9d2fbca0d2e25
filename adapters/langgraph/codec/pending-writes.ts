/** Converts between LangGraph's pending writes and stored task writes, with one row per task and kind. */

import {
  type CheckpointPendingWrite,
  ERROR,
  INTERRUPT,
  type PendingWrite,
  RESUME,
  type SerializerProtocol,
  WRITES_IDX_MAP,
} from "@langchain/langgraph-checkpoint";
import { compareCodePoints } from "../../../src/storage/checkpoint/code-point-order.ts";
import { packEnvelope, type SerializedValue } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";
import { unpackWrites, type WritesHeader } from "../../../src/storage/checkpoint/langgraph/writes-envelope.ts";
import type { TaskWriteKind, TaskWrites } from "../../../src/storage/checkpoint/saver.ts";
import { deserializeValue } from "./deserialize-value.ts";

export interface WritesLocation {
  /** The namespace in its stored form. */
  readonly ns: string;
  readonly checkpointId: string;
  readonly taskId: string;
  readonly path: string;
}

/** A task's write, with its position among that task's writes. */
export interface IndexedWrite {
  readonly index: number;
  readonly channel: string;
  readonly value: SerializedValue;
}

const kinds: Readonly<Record<string, TaskWriteKind>> = {
  [ERROR]: "error",
  [INTERRUPT]: "interrupt",
  [RESUME]: "resume",
};

/** Groups writes into rows. A later row of the same task and kind replaces the earlier one, as in LangGraph's loop. */
export function toTaskWrites(location: WritesLocation, writes: readonly IndexedWrite[]): TaskWrites[] {
  const rows = new Map<string, { readonly row: Omit<TaskWrites, "data">; readonly writes: IndexedWrite[] }>();
  for (const write of writes) {
    const kind = Object.hasOwn(kinds, write.channel) ? kinds[write.channel]! : "done";
    // A special write (negative index) with no kind of its own gets a separate row, so it cannot replace the task's
    // result.
    const taskId = kind === "done" && write.index < 0 ? `${location.taskId}#${write.index}` : location.taskId;
    const key = `${kind} ${taskId}`;
    const found = rows.get(key) ?? { row: { ...location, taskId, kind }, writes: [] };
    found.writes.push(write);
    rows.set(key, found);
  }
  return [...rows.values()].map(({ row, writes: grouped }) => {
    const head: WritesHeader = {
      taskId: location.taskId,
      writes: grouped.map(({ index, channel }) => [index, channel]),
    };
    return {
      ...row,
      data: packEnvelope(
        head,
        grouped.map(({ value }) => value),
      ),
    };
  });
}

export async function serializeWrites(
  writes: readonly PendingWrite[],
  serde: SerializerProtocol,
): Promise<IndexedWrite[]> {
  return await Promise.all(
    writes.map(async ([channel, value], position) => {
      const index = Object.hasOwn(WRITES_IDX_MAP, channel) ? WRITES_IDX_MAP[channel]! : position;
      return { index, channel, value: await serde.dumpsTyped(value) };
    }),
  );
}

/** Decodes writes in the order in which a superstep applies them: by task path, task ID and index. */
export async function readPendingWrites(
  rows: readonly TaskWrites[],
  serde: SerializerProtocol,
  includeChannel: (channel: string) => boolean = () => true,
): Promise<CheckpointPendingWrite[]> {
  const all = rows.flatMap(({ path, data }) => {
    const { head, values } = unpackWrites(data);
    return head.writes.map(([index, channel], at) => {
      return { path, index, taskId: head.taskId, channel, value: values[at]! };
    });
  });
  const sorted = all
    .filter(({ channel }) => includeChannel(channel))
    .sort((a, b) => compareCodePoints(a.path, b.path) || compareCodePoints(a.taskId, b.taskId) || a.index - b.index);
  return await Promise.all(
    sorted.map(async ({ taskId, channel, value }): Promise<CheckpointPendingWrite> => {
      return [taskId, channel, await deserializeValue(serde, value, `a write to channel ${channel}`)];
    }),
  );
}
