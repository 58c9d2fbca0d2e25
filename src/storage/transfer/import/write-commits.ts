/** Writes an imported thread's commits in size-limited batches. The last commit finishes the import run. */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { Claim, Commit, NewCheckpoint, Saver } from "../../checkpoint/saver.ts";
import { commitSize } from "./commit-size.ts";
import type { CopiedCommit } from "./read-and-validate-export.ts";

export interface ImportJob {
  readonly saver: Saver;
  readonly claim: Claim;
  readonly ports: Ports;
  readonly commits: readonly CopiedCommit[];
  /** The number of commits that the target thread already had. None of them has a checkpoint. */
  readonly base: number;
  /** The thread's current checkpoint once the import is complete. */
  readonly checkpointId: string | null;
}

const maxBatchCommits = 50;
const maxBatchBytes = 8 * 1024 * 1024;

/**
 * Writes the commits that an earlier call with the same run ID has not written yet.
 *
 * @throws `FailedPrecondition` if that call was importing a different history.
 */
export async function writeCommits(job: ImportJob): Promise<void> {
  const { claim, ports, commits, base, checkpointId } = job;
  const { runId } = claim.record.spec;
  const { fence, head } = claim;
  const alreadyWritten = head.seq - base;
  await assertSameHistory(job, alreadyWritten);
  let expectedHead = head.commitId;
  const next = (seq: number): Commit => {
    const commitId = ports.ids.next();
    const commit = { fence, expectedHead, commitId, seq };
    expectedHead = commitId;
    return commit;
  };
  let batch: Commit[] = [];
  let bytes = 0;
  for (let index = alreadyWritten; index < commits.length; index++) {
    const { checkpoint, writes } = commits[index]!;
    const size = commitSize(checkpoint, writes);
    if (batch.length >= maxBatchCommits || (batch.length > 0 && bytes + size > maxBatchBytes)) {
      await flush(job, batch);
      batch = [];
      bytes = 0;
    }
    // Attribute the checkpoint to the import run, whose record in this store has the thread's residency rule.
    const shifted = { ...shiftCommitNumbers(checkpoint, base), runId };
    batch.push({ ...next(base + index + 1), checkpoint: shifted, ...(writes.length > 0 ? { writes } : {}) });
    bytes += size;
  }
  const finish = { runId, status: "succeeded", outcome: { checkpointId } } as const;
  const last = batch.pop() ?? next(head.seq + 1);
  await flush(job, [...batch, { ...last, finish }]);
}

/** Detects a source that changed between two calls. Pruning it, for example, renumbers the commits to import. */
async function assertSameHistory({ saver, claim, commits, base }: ImportJob, alreadyWritten: number): Promise<void> {
  if (alreadyWritten === 0) return;
  const { threadId } = claim.fence;
  const [last] = await saver.commits({ threadId, afterSeq: base + alreadyWritten - 1, limit: 1 });
  const expected = commits[alreadyWritten - 1]?.checkpoint;
  if (expected && last?.checkpoint.ns === expected.ns && last.checkpoint.checkpointId === expected.checkpointId) return;
  const text = `Cannot continue the import of thread ${threadId}: the source history has changed since the earlier call. Start again with a new runId.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

function shiftCommitNumbers(checkpoint: NewCheckpoint, by: number): NewCheckpoint {
  if (by === 0) return checkpoint;
  const { versions, deltas } = checkpoint;
  const lists = deltas && mapValues(deltas, (seqs) => seqs.map((seq) => seq + by));
  return { ...checkpoint, versions: mapValues(versions, (seq) => seq + by), ...(lists ? { deltas: lists } : {}) };
}

/** Avoids assignment, because a channel may be named `__proto__`. */
function mapValues<T>(byName: Readonly<Record<string, T>>, change: (value: T) => T): Readonly<Record<string, T>> {
  return Object.fromEntries(Object.entries(byName).map(([name, value]) => [name, change(value)]));
}

async function flush({ saver, claim }: ImportJob, batch: readonly Commit[]): Promise<void> {
  for (const result of await saver.commit(batch)) if (!result.ok) throw result.error;
  if (batch.some(({ finish }) => finish)) return;
  const { fence, record } = claim;
  const [renewed] = await saver.renew([{ fence, runId: record.spec.runId }]);
  if (renewed && !renewed.ok) throw renewed.error;
}
