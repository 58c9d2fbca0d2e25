import { AgentmaticError } from "../../errors.ts";
import { isTerminal, type RunRecord, type RunState } from "../run-record.ts";
import type { RunStore } from "./run-store-interface.ts";

const maxAttempts = 20;

/**
 * Updates a run record by compare-and-set, calling `decide` again after each conflict. Writes nothing if the run is
 * paused or has ended, or `decide` returns undefined. `before` is awaited before each write. Throws `NotFound`, or `Conflict` after
 * too many attempts.
 */
export async function updateRunRecord(
  store: RunStore,
  runId: string,
  decide: (record: RunRecord) => RunState | undefined,
  before?: (record: RunRecord, next: RunState) => Promise<void>,
  onStored?: (replaced: RunRecord) => void,
): Promise<RunRecord> {
  for (let tries = 0; tries < maxAttempts; tries++) {
    const record = await store.getRun(runId);
    if (!record) throw new AgentmaticError("NotFound", `Run ${runId} was not found in the store.`);
    if (isTerminal(record.state.status)) return record;
    const next = decide(record);
    if (!next) return record;
    if (before) await before(record, next);
    try {
      const stored = await store.updateRun(runId, next);
      onStored?.(record);
      return stored;
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
    }
  }
  throw new AgentmaticError(
    "Conflict",
    `Could not update run ${runId} after ${maxAttempts} write conflicts. Try again.`,
  );
}
