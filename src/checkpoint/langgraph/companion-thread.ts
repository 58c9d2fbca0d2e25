/** Finds the companion thread: a second thread, `lg/<id>`, in which a hosted LangGraph.js graph keeps its own checkpoints. */

import { AgentmaticError } from "../../errors.ts";
import { langgraphThread, stateThreadOf, threadOf } from "../../run/store/langgraph-thread-ids.ts";
import type { Checkpoint, Saver } from "../saver.ts";
import { isPublished } from "./hosted-graph-checkpoint-copy.ts";
import { hasWrapperChannels } from "./legacy-wrapper-state.ts";

/** Returns the ID of the companion thread, or undefined if the thread stores its own state. */
export async function findCompanionThread(saver: Saver, threadId: string): Promise<string | undefined> {
  if (threadOf(threadId) !== undefined) return undefined;
  const stored = await saver.get(threadId, "");
  // A matching ID is not enough: the application may have its own LangGraph.js thread of the same name.
  if (!stored || !isLangGraphCheckpoint(stored.checkpoint)) return undefined;
  const companionId = langgraphThread(threadId);
  return (await saver.head(companionId)) && companionId;
}

/** Postpones the expiry of a thread and of its companion. */
export async function touchThread(saver: Saver, threadId: string, atMs: number): Promise<void> {
  for (const id of [stateThreadOf(threadId), threadId]) if (id) await saver.touch(id, atMs);
}

/** Whether a run of a LangGraph.js graph wrote this checkpoint to its own thread. */
export function isLangGraphCheckpoint(checkpoint: Checkpoint): boolean {
  return isPublished(checkpoint) || hasWrapperChannels(checkpoint.versions);
}

/** Finds the checkpoint to fork from, and a run that knows its graph. Throws `NotFound`. */
export async function findForkSource(
  saver: Saver,
  threadId: string,
  checkpointId?: string,
): Promise<Pick<Checkpoint, "checkpointId" | "runId">> {
  const companion = await findCompanionThread(saver, threadId);
  const stored = await saver.get(companion ?? threadId, "", checkpointId);
  const runId = companion ? (await saver.head(threadId))?.runId : stored?.checkpoint.runId;
  if (!stored || !runId) throw new AgentmaticError("NotFound", `thread ${threadId} has no checkpoint to fork from`);
  return { checkpointId: stored.checkpoint.checkpointId, runId };
}
