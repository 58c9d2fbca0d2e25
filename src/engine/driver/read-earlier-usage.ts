/** Reads the model usage that the earlier attempts and runs of a chain have stored, which counts towards its budgets. */
import type { Ports } from "../../ports.ts";
import { wakeSeriesId } from "../../run/chain-links.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readUsage } from "../../storage/model-calls/read-usage.ts";
import { readChain } from "../../storage/waits/chain/read-chain.ts";
import { asInfrastructureCall } from "../journal/infrastructure-error.ts";
import { retryStoreCall } from "../journal/store-retry.ts";
import type { EarlierUsage } from "../scope/run-scope.ts";

/** Returns undefined, without a request, in the first attempt of a submission. */
export async function readEarlierUsage(
  saver: Saver,
  current: RunRecord,
  ports: Ports,
): Promise<EarlierUsage | undefined> {
  const { spec, state, ticket } = current;
  const isContinued = spec.runId !== spec.runId;
  if (!isContinued && state.attempt === 1) return undefined;
  const read = async () => {
    const earlier = isContinued ? (await readChain(saver, current)).filter((run) => run.ticket < ticket) : [];
    const series = earlier.filter((run) => wakeSeriesId(run.spec.runId) === wakeSeriesId(spec.runId));
    const run = await readUsage(saver, [...series, current]);
    return { run, chain: series.length === earlier.length ? run : await readUsage(saver, [...earlier, current]) };
  };
  return await asInfrastructureCall(retryStoreCall(ports, read));
}
