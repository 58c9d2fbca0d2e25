import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import type { RunStore } from "../../../run/store/run-store-interface.ts";
import { exponentialDelayMs } from "../../../util/backoff.ts";

/** A run whose transaction stays open for longer is adopted by a recovery sweep instead. */
const maxWaitMs = 10_000;
const pollBackoff = { initialMs: 5, maxMs: 500 };

/** Resolves once a run that was admitted in its caller's transaction is visible. Throws `NotFound` if it does not appear. */
export async function awaitCommit(
  store: RunStore,
  runId: string,
  ports: Ports,
  isClosed: () => boolean,
): Promise<void> {
  const untilMs = ports.clock.monotonicMs() + maxWaitMs;
  for (let polls = 0; ports.clock.monotonicMs() < untilMs; polls++) {
    await sleep(ports.timers, exponentialDelayMs(pollBackoff, polls));
    if (isClosed()) break;
    if (await store.getRun(runId, { omitInput: true }).catch(() => undefined)) return;
  }
  throw new AgentmaticError("NotFound", `The transaction of run ${runId} has not committed.`);
}
