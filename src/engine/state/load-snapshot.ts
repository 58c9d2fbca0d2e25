/** Loads the snapshot at a checkpoint and applies the Commands in its pending writes. */
import type { StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { CheckpointBuilder } from "../persistence/checkpoint-builder.ts";
import { readPendingCommands } from "../persistence/pending-commands.ts";
import { dropOutdatedWrites } from "../persistence/pending-writes.ts";
import { applyCommands } from "./apply-superstep.ts";
import type { Snapshot } from "./in-memory-snapshot.ts";

export interface SnapshotWithWrites extends Pick<StoredCheckpoint, "writes"> {
  readonly snapshot: Snapshot;
}

export function loadSnapshot(plan: Plan, { checkpoint, writes }: StoredCheckpoint): SnapshotWithWrites {
  const { snapshot, outdated } = new CheckpointBuilder(plan).load(checkpoint);
  const commands = readPendingCommands(plan, checkpoint.checkpointId, writes);
  return { snapshot: applyCommands(plan, snapshot, commands).snapshot, writes: dropOutdatedWrites(writes, outdated) };
}
