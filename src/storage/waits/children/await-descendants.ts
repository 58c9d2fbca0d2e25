/** A cancellation reaches children through their parent's log, one level at a time. */

import { type Ports, sleep } from "../../../ports.ts";
import { submittedRunId } from "../../../run/chain-links.ts";
import type { ParentRef, RunRecord } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { ChildLog } from "./child-log.ts";

const maxWaitMs = 10_000;
const checkIntervalMs = 50;

/**
 * Waits, within a limit, until the attached descendants of a cancelled run have ended. Its caller may exit next, and they
 * would work on until another process takes over. Never rejects, because the cancellation itself is stored.
 */
export async function awaitDescendants(saver: Saver, { spec, state }: RunRecord, ports: Ports): Promise<void> {
  if (state.status !== "cancelled" && !state.cancelRequested) return;
  const untilMs = ports.clock.monotonicMs() + maxWaitMs;
  const hasTime = () => ports.clock.monotonicMs() < untilMs;
  const awaitChildren = async (parent: ParentRef): Promise<void> => {
    const log = await ChildLog.open(saver, parent, ports);
    const attached = () => log.state.children.filter(({ start }) => !start.detached);
    while (hasTime() && attached().some(({ end }) => !end)) {
      await sleep(ports.timers, checkIntervalMs);
      await log.refresh();
    }
    for (const child of attached())
      if (child.cancelled && hasTime()) await awaitChildren({ threadId: log.idOf(child), runId: log.idOf(child) });
  };
  await awaitChildren({ threadId: spec.threadId, runId: submittedRunId(spec) }).catch(() => undefined);
}
