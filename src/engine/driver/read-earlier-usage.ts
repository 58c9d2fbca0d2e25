/** Reads the model usage that a run's earlier attempts have stored, which counts towards its budgets. */
import type { Ports } from "../../ports.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readUsage } from "../../storage/model-calls/read-usage.ts";
import { callStore } from "../journal/infrastructure-error.ts";
import type { EarlierUsage, RunScope } from "../scope/run-scope.ts";

/** Returns undefined, without a request, in the run's first attempt. */
export async function readEarlierUsage(
  saver: Saver,
  record: RunRecord,
  resumed: RunScope["resumed"],
  ports: Ports,
): Promise<EarlierUsage | undefined> {
  if (record.state.attempt === 1) return undefined;
  const read = async () => {
    const lastAttempt = record.state.attempt - 1;
    const total = await readUsage(saver, record, { lastAttempt });
    const run = resumed ? await readUsage(saver, record, { firstAttempt: resumed.attempt, lastAttempt }) : total;
    return { run, total };
  };
  return await callStore(ports, read);
}
