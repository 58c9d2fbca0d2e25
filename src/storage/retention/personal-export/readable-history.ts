/**
 * Decodes all of a thread's checkpoints for a personal export. Each value and list item appears once, because repeating the
 * whole state for every step would bury what was edited or removed.
 */

import type { Json } from "../../../run/request/json-types.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { fromCompanionId, langgraphDetails } from "../../../run/store/langgraph-thread-ids.ts";
import { toJson, valueToJson } from "../../checkpoint/codec/to-lossy-json.ts";
import { decodeChannelValues } from "../../checkpoint/format/decode-channel-values.ts";
import { withCompanionId } from "../../checkpoint/langgraph/companion-thread.ts";
import { interpretCheckpoint } from "../../checkpoint/langgraph/interpret-checkpoint.ts";
import { eachCheckpoint } from "../../checkpoint/read/each-checkpoint.ts";
import type { Saver, StoredCheckpoint } from "../../checkpoint/saver.ts";

export interface HistoryEntry {
  /** The current `state`, or what an earlier or nested checkpoint holds in addition. */
  readonly type: "state" | "history";
  readonly data: object;
}

/** Yields the current state, then older checkpoints, subgraphs, and the checkpoints of a hosted LangGraph.js graph. */
export async function* readableHistory(saver: Saver, threadId: string): AsyncGenerator<HistoryEntry, void> {
  const seen = new Set<string>();
  const isNew = (channel: string, value: Json) => seen.size < seen.add(hashJson([channel, value], 32)).size;
  const current = await saver.get(threadId, "");
  if (current) {
    const content = readContent(current);
    selectNew(content, isNew);
    yield { type: "state", data: describe(current, content) };
  }
  for (const id of withCompanionId(threadId)) {
    for await (const stored of eachCheckpoint(saver, id)) {
      const content = selectNew(readContent(stored), isNew);
      if (Object.keys(content.values).length + content.tasks.length > 0)
        yield { type: "history", data: describe(stored, content) };
    }
  }
}

interface Content {
  readonly values: Readonly<Record<string, Json>>;
  /** The results, interrupts and answers of the step that started from the checkpoint. */
  readonly tasks: readonly Json[];
}

function readContent(stored: StoredCheckpoint): Content {
  const { checkpoint, writes } = stored;
  if (fromCompanionId(checkpoint.threadId) !== undefined) {
    const { values, tasks } = interpretCheckpoint(stored);
    return toJson({ values, tasks: tasks.filter(({ id }) => id !== "") }) as unknown as Content;
  }
  const { [langgraphDetails]: _details, ...values } = decodeChannelValues(checkpoint);
  const tasks = writes
    .filter(({ data }) => data.length > 0)
    .map(({ kind, data }) => ({ kind, value: valueToJson(data) }));
  return { values: toJson(values) as Content["values"], tasks };
}

function selectNew({ values, tasks }: Content, isNew: (channel: string, value: Json) => boolean): Content {
  const entries = Object.entries(values).flatMap(([channel, value]): [string, Json][] => {
    if (!Array.isArray(value)) return isNew(channel, value) ? [[channel, value]] : [];
    const items = value.filter((item) => isNew(channel, item));
    return items.length > 0 ? [[channel, items]] : [];
  });
  return { values: Object.fromEntries(entries), tasks: tasks.filter((task) => isNew("", task)) };
}

function describe({ checkpoint: { checkpointId, ns, atMs } }: StoredCheckpoint, { values, tasks }: Content): object {
  return {
    checkpointId,
    ...(ns && { subgraph: ns }),
    ...(atMs && { createdAt: new Date(atMs) }),
    values,
    ...(tasks.length > 0 && { tasks }),
  };
}
