import { isHeldRun } from "../../../run/chain-links.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { Saver, StoredCommit } from "../saver.ts";
import { CommitReader, findStartSeq } from "./commit-reader.ts";

export type LogCheckpoint = Pick<StoredCommit, "checkpoint" | "writes">;

/**
 * Finds the checkpoint that holds a run's log: the oldest stored root checkpoint at which the run has worked. Nothing points to it,
 * so a state update or a worker of release 0.6 cannot lose the way to it.
 *
 * @param records The run's chain, in order.
 */
export async function findLogCheckpoint(
  saver: Saver,
  records: readonly RunRecord[],
): Promise<LogCheckpoint | undefined> {
  const started = records.filter((record) => record.state.base !== undefined && !isHeldRun(record));
  const [first] = started;
  if (!first) return undefined;
  const { threadId, kind, fromCheckpointId } = first.spec;
  // A run that continues an imported or copied step may never commit a checkpoint of its own.
  const baseId = kind === "resume" && fromCheckpointId === undefined && first.state.base;
  const base = baseId && (await saver.get(threadId, "", baseId));
  if (base) return base;
  const runIds = new Set(started.map(({ spec }) => spec.runId));
  const lastClaimSeq = started.at(-1)!.state.claimSeq ?? Number.POSITIVE_INFINITY;
  for await (const commit of new CommitReader(saver, threadId, await findStartSeq(saver, first)).read()) {
    if (commit.hollow) continue;
    const isOwn = runIds.has(commit.checkpoint.runId);
    if (isOwn && commit.checkpoint.ns === "") return commit;
    if (!isOwn && commit.seq > lastClaimSeq) break;
  }
  return undefined;
}
