/** Looks up one thread, which may exist as a record, as runs, or only as imported LangGraph.js state. */

import { AgentmaticError } from "../../../errors.ts";
import { zoneOf } from "../../../run/ids.ts";
import { findCompanionByName } from "../../../storage/checkpoint/langgraph/companion-thread.ts";
import type { ThreadHit } from "../../../storage/checkpoint/search-index-interface.ts";
import { searchIndexOf } from "../../../storage/search/execute-search.ts";
import type { DataOptions } from "./data-options.ts";

export async function findThread(options: DataOptions, threadId: string): Promise<ThreadHit | undefined> {
  const saver = options.saver.zones?.get(zoneOf(threadId)) ?? options.saver;
  const [hit] = await searchIndexOf(saver).threads({ threadId, terms: [], limit: 1 });
  return hit ?? (await findImportedThread(options, threadId));
}

export async function requireThread(options: DataOptions, threadId: string): Promise<ThreadHit> {
  const thread = await findThread(options, threadId);
  if (thread) return thread;
  throw new AgentmaticError("NotFound", `Thread ${threadId} was not found. Create it, or submit a run to it.`);
}

/** Returns the companion thread's ID if it has a checkpoint. Throws `ResidencyViolation` if its rule excludes this process. */
export async function companionWithState(
  { saver, enforcer }: DataOptions,
  threadId: string,
): Promise<string | undefined> {
  const companion = await findCompanionByName(saver, threadId);
  if (!companion?.head.checkpointId) return undefined;
  await enforcer.checkThread(companion.threadId);
  return companion.threadId;
}

/** A LangGraph.js thread without runs still has state, which a caller could read by recreating the thread. */
async function findImportedThread(options: DataOptions, threadId: string): Promise<ThreadHit | undefined> {
  const companion = await companionWithState(options, threadId);
  const stored = companion && (await options.saver.get(companion, ""));
  return stored
    ? { id: threadId, createdAtMs: stored.checkpoint.atMs ?? 0, status: "idle", lastRunId: undefined }
    : undefined;
}
