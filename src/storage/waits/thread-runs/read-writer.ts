import { isWriter } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import {
  eachRun,
  maxRunsPerQuery,
  type RunReadOptions,
  type RunStore,
} from "../../../run/store/run-store-interface.ts";

/** Returns the run that a checkpoint or a thread's head names. One from before release 0.9 may name a former record of that run. */
export async function readWriter(
  store: Pick<RunStore, "getRun" | "listRuns">,
  threadId: string,
  writerId: string | null | undefined,
  options: RunReadOptions = {},
): Promise<RunRecord | undefined> {
  if (!writerId) return undefined;
  const named = await store.getRun(writerId, options);
  if (named) return named;
  for await (const run of eachRun(store, { threadId, limit: maxRunsPerQuery, strict: false, omitInput: true }))
    if (isWriter(run, writerId)) return options.omitInput ? run : await store.getRun(run.spec.runId);
  return undefined;
}
