import { isWriter, requestIdOf } from "../../run/former-records.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readResumeAlias } from "../../storage/waits/resumes/resume-aliases.ts";

/** Returns the run with this ID, or the one that a resume or a former record with this ID has continued. */
export async function findRun(saver: Saver, id: string): Promise<RunRecord | undefined> {
  const run = await saver.getRun(id);
  if (run) return run;
  if (requestIdOf(id) !== id) {
    const migrated = await findRun(saver, requestIdOf(id));
    if (migrated && isWriter(migrated, id)) return migrated;
  }
  const alias = await readResumeAlias(saver, id);
  const continued = alias && (await saver.getRun(alias.runId));
  // The thread may have been deleted, and the run's ID reused.
  return continued?.spec.threadId === alias?.threadId ? continued : undefined;
}
