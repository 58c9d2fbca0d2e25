import type { AuditWriter } from "../../run/residency/audit/audit-writer.ts";
import { overrideMethods } from "../../util/override-methods.ts";
import type { Claim, Commit, Saver } from "./saver.ts";

/**
 * Wraps the saver to write the closing residency audit entry before a run's final commit. Runs without a residency rule
 * use the saver directly.
 */
export function residencyAuditedSaver(saver: Saver, { record }: Claim, auditWriter: AuditWriter, owner: string): Saver {
  if (!record.spec.residency) return saver;
  const commit: Saver["commit"] = (batch: readonly Commit[]) => {
    // A hosted LangGraph.js graph also finishes placeholder runs on its companion thread.
    const finish = batch.find((entry) => entry.finish?.runId === record.spec.runId)?.finish;
    if (!finish) return saver.commit(batch);
    return auditWriter.recordEnd(record, finish.status, owner).then(() => saver.commit(batch));
  };
  return overrideMethods<Saver>(saver, { commit });
}
