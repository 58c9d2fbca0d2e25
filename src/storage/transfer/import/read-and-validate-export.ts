/** Reads and validates a whole export before any of it is written. */

import { AgentmaticError } from "../../../errors.ts";
import type { NewCheckpoint, StoredCommit, TaskWrites } from "../../checkpoint/saver.ts";
import type { ExportHeader, ExportRecord } from "../export/export-record-types.ts";
import { CommitRenumberer, valueOnlyNamespace } from "./commit-renumberer.ts";

/** A commit to write to the target. These commits are numbered from 1. */
export interface CopiedCommit {
  readonly checkpoint: NewCheckpoint;
  readonly writes: readonly TaskWrites[];
}

/**
 * Reads all records after the header.
 *
 * @throws `InvalidArgument` or `DataLoss` if they do not form one complete thread.
 */
export async function readAndValidateExport(
  header: ExportHeader,
  records: AsyncIterator<ExportRecord> | Iterator<ExportRecord>,
): Promise<readonly CopiedCommit[]> {
  const collector = new CommitCollector(header);
  for (;;) {
    const next = await records.next();
    if (next.done) throw invalidExport("truncated", 'the export is truncated: its "end" line is missing');
    if (next.value.type === "thread")
      throw invalidExport("duplicate-header", "the export has a second header; import one thread at a time");
    if (next.value.type === "commit") collector.add(next.value);
    else {
      const commits = collector.end(next.value.commits);
      if ((await records.next()).done) return commits;
      throw invalidExport("trailing-data", 'the export has data after its "end" line; import one thread at a time');
    }
  }
}

/** Returns false for the value-only commits that renumbering adds. */
export function isRealCheckpoint({ checkpoint }: Pick<CopiedCommit, "checkpoint">): boolean {
  return checkpoint.ns !== valueOnlyNamespace;
}

class CommitCollector {
  readonly #header: ExportHeader;
  readonly #renumberer: CommitRenumberer = new CommitRenumberer();
  readonly #copied: CopiedCommit[] = [];
  readonly #checkpointKeys: Set<string> = new Set();
  #seq = 0;
  #commits = 0;
  #lastRootCheckpointId: string | null = null;

  constructor(header: ExportHeader) {
    this.#header = header;
  }

  add(commit: StoredCommit): void {
    if (commit.seq <= this.#seq)
      throw invalidExport(
        "out-of-order",
        `the export is out of order: commit ${commit.seq} comes after commit ${this.#seq}`,
      );
    this.#seq = commit.seq;
    this.#commits++;
    const renumbered = this.#renumberer.add(commit);
    for (const [index, checkpoint] of renumbered.entries()) {
      const { ns, checkpointId } = checkpoint;
      const key = `${ns.length} ${ns}${checkpointId}`;
      if (this.#checkpointKeys.has(key))
        throw invalidExport("duplicate-checkpoint", `the export contains checkpoint ${checkpointId} twice`);
      this.#checkpointKeys.add(key);
      if (ns === "") this.#lastRootCheckpointId = checkpointId;
      this.#copied.push({ checkpoint, writes: index === renumbered.length - 1 ? commit.writes : [] });
    }
  }

  end(commits: number): readonly CopiedCommit[] {
    if (commits !== this.#commits)
      throw invalidExport(
        "commit-count-mismatch",
        `the export has ${this.#commits} commits, but its "end" line declares ${commits}`,
      );
    const { checkpointId } = this.#header;
    if (this.#lastRootCheckpointId === checkpointId) return this.#copied;
    throw invalidExport(
      "head-mismatch",
      `the export's header names checkpoint ${checkpointId}, which is not its newest checkpoint`,
    );
  }
}

/** Creates the `InvalidArgument` error for an export whose lines are valid but do not form a complete thread. */
export function invalidExport(reason: string, problem: string): AgentmaticError {
  return new AgentmaticError("InvalidArgument", `thread: ${problem}`, { details: { field: "thread", reason } });
}
