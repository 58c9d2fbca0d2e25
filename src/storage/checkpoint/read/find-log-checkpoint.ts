import { isWriter } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { Saver, StoredCommit } from "../saver.ts";
import { CommitReader, findStartSeq, isAfterRun } from "./commit-reader.ts";

export type LogCheckpoint = Pick<StoredCommit, "checkpoint" | "writes">;

/**
 * Finds the checkpoint that holds a run's log: the oldest stored root checkpoint at which the run has worked. Nothing points to it,
 * so a state update cannot lose the way to it.
 */
export async function findLogCheckpoint(saver: Saver, run: RunRecord): Promise<LogCheckpoint | undefined> {
  const { threadId, kind, fromCheckpointId } = run.spec;
  if (run.state.base === undefined) return undefined;
  // A run that continues an imported or copied step may never commit a checkpoint of its own.
  const baseId = kind === "resume" && fromCheckpointId === undefined && run.state.base;
  const base = baseId && (await saver.get(threadId, "", baseId));
  if (base) return base;
  for await (const commit of new CommitReader(saver, threadId, await findStartSeq(saver, run)).read()) {
    if (isAfterRun(commit, run)) break;
    if (!commit.hollow && commit.checkpoint.ns === "" && isWriter(run, commit.checkpoint.runId)) return commit;
  }
  return undefined;
}
