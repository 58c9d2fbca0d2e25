import type { RunRecord } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readResumeAlias } from "../../storage/waits/resumes/resume-aliases.ts";

/** Returns the run with this ID, or the one that a resume with this ID has continued. */
export async function findRun(saver: Saver, id: string): Promise<RunRecord | undefined> {
  const run = await saver.getRun(id);
  if (run) return run;
  const alias = await readResumeAlias(saver, id);
  const continued = alias && (await saver.getRun(alias.runId));
  // The thread may have been deleted, and the run's ID reused.
  return continued?.spec.threadId === alias?.threadId ? continued : undefined;
}
