/** Reads a run record for a search. */

import { AgentmaticError } from "../../../errors.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { RunReadOptions } from "../../../run/store/run-store-interface.ts";
import type { DataOptions } from "./data-options.ts";

/** One corrupt record must not make the results after it unreachable. */
export async function readIntactRun(
  options: DataOptions,
  runId: string,
  read?: RunReadOptions,
): Promise<RunRecord | undefined> {
  try {
    return await options.saver.getRun(runId, read);
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
    options.ports.logger.log("error", "Skipped an unreadable run record in a search", { runId });
    return undefined;
  }
}
