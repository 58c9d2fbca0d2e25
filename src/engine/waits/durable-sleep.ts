/** Implements `ctx.sleep` as an interrupt that a timer resumes. */
import { invalid } from "../../errors.ts";
import { GraphInterrupt } from "../../graph/nodes/node-context.ts";
import { sleep } from "../../ports.ts";
import { type InterruptSite, resolveInterruptId } from "../interrupts/interrupt.ts";
import { wakeTimeAfter } from "./wake-time.ts";

export async function sleepDurably(site: InterruptSite, time: number | Date, signal: AbortSignal): Promise<void> {
  const { waits, resumeValues, ports } = site.scope;
  const id = resolveInterruptId(site);
  if (resumeValues.has(id)) return site.onResumed();
  const untilMs =
    waits?.find(id)?.wait.untilMs ??
    (time instanceof Date ? time.getTime() : wakeTimeAfter("sleep", time, ports.clock));
  if (Number.isNaN(untilMs)) throw invalid("sleep", "was given an invalid Date");
  const remainingMs = untilMs - ports.clock.wallMs();
  // A stored sleep ends only by a stored resume value, so that a later replay cannot start it again.
  if (!waits?.find(id) && (time === 0 || (time instanceof Date && remainingMs <= 0))) return;
  if (!waits) return await sleep(ports.timers, Math.max(0, remainingMs), signal);
  throw new GraphInterrupt([
    { id, node: site.node, value: { type: "sleep", untilMs }, wait: { kind: "sleep", untilMs } },
  ]);
}
