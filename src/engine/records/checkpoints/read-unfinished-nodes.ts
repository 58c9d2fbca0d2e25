/** Reads what the unfinished nodes of a thread's current step have stored, in the root graph and in its subgraphs. */

import { isDone, seqBeforeSubgraphs } from "../../../storage/checkpoint/commit-types.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { taskIdOf } from "../../../storage/checkpoint/format/resume-pages.ts";
import {
  checkpointQueryMax,
  type Saver,
  type StoredCheckpoint,
  type TaskWrites,
} from "../../../storage/checkpoint/saver.ts";
import { callNamespace, threadNamespace } from "../../state/namespaces.ts";

export interface UnfinishedNode {
  readonly name: string;
  readonly taskId: string;
  /** The pending writes of the node, its error handler and their calls. */
  readonly writes: readonly TaskWrites[];
  /** The names of the subgraphs that it has called, and that have finished at least one node. */
  readonly finishedSubgraphs: readonly string[];
}

export async function readUnfinishedNodes(saver: Saver, root: StoredCheckpoint): Promise<UnfinishedNode[]> {
  const subgraphs = await readStepSubgraphs(saver, root);
  const visit = ({ checkpoint, writes }: StoredCheckpoint): UnfinishedNode[] => {
    const { ns, checkpointId } = checkpoint;
    const { next, sends } = decodeBody(checkpoint);
    const doneIds = new Set(writes.filter(isDone).map(({ taskId }) => taskId));
    const scheduled = [
      ...next.map((name) => [name, undefined] as const),
      ...sends.map(({ node }, index) => [node, index] as const),
    ];
    return scheduled.flatMap(([name, index]) => {
      const taskId = `${checkpointId}|${ns && `${ns}|`}${name}${index === undefined ? "" : `#${index}`}`;
      if (doneIds.has(taskId)) return [];
      const prefixes = [callNamespace(checkpoint, name, index, ""), threadNamespace(checkpoint, name, "")];
      const called = subgraphs.filter(({ checkpoint: inner }) =>
        prefixes.some((prefix) => inner.ns.startsWith(prefix) && !inner.ns.includes("|", prefix.length)),
      );
      const finishedSubgraphs = called
        .map((each) => decodeBody(each.checkpoint))
        .flatMap(({ source, call }) => (source === "input" ? [] : [call?.[0] ?? name]));
      const own = writes.filter((write) => isWriteOf(taskId, write));
      return [{ name, taskId, writes: own, finishedSubgraphs }, ...called.flatMap(visit)];
    });
  };
  return visit(root);
}

/** Whether the write belongs to this node, to its error handler or to one of their calls. */
export function isWriteOf(nodeTaskId: string, write: TaskWrites): boolean {
  const taskId = taskIdOf(write);
  return taskId === nodeTaskId || taskId.startsWith(`${nodeTaskId}/`) || taskId.startsWith(`${nodeTaskId}~error`);
}

async function readStepSubgraphs(saver: Saver, { checkpoint }: StoredCheckpoint): Promise<StoredCheckpoint[]> {
  const { threadId } = checkpoint;
  const query = { threadId, afterSeq: seqBeforeSubgraphs(checkpoint), limit: checkpointQueryMax };
  const found: StoredCheckpoint[] = [];
  for (let after: string | undefined = ""; after !== undefined; ) {
    const page: readonly string[] = await saver.namespaces({ ...query, after });
    for (const ns of page) {
      const stored = await saver.get(threadId, ns);
      if (stored) found.push(stored);
    }
    after = page[checkpointQueryMax - 1];
  }
  return found;
}
