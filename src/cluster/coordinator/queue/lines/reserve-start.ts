/** Implements a throttle's `maxWaiting: 0`. The permit is taken before the run is stored, so that a refusal leaves no record. */

import { AgentmaticError } from "../../../../errors.ts";
import type { RunSpec } from "../../../../run/run-record.ts";
import { type ThrottlePlace, throttleFreeMs } from "../../../../run/throttle.ts";
import { entryOf, reminderDelayMs } from "../../../../storage/waits/lines/line-documents.ts";
import type { Lines } from "./lines.ts";

/**
 * Calls `store` with a permit for the run.
 *
 * @param isNested Set for a child or a `ctx.submit`. Its supervisor would repeat the admission after an error with `retryAfterMs`.
 * @throws `ResourceExhausted` if the rate is used up.
 */
export async function withReservedStart<T>(
  lines: Lines,
  { spec, place, isNested }: { readonly spec: RunSpec; readonly place: ThrottlePlace; readonly isNested: boolean },
  store: () => Promise<T>,
): Promise<T> {
  const { saver, ports, open } = lines;
  const { runId } = spec;
  const isStored = async () => (await saver.getRun(runId, { omitInput: true })) !== undefined;
  // A repeated request starts nothing.
  if (await isStored()) return await store();
  for (let suspects: string[] = []; ; ) {
    const reservedUntilMs = ports.clock.wallMs() + reminderDelayMs;
    const { holders } = await open.advance(place.line, { arrival: entryOf(spec, place), reservedUntilMs, suspects });
    if (holders.has(runId)) break;
    const [oldestId] = holders;
    const oldest = oldestId === undefined ? undefined : await saver.getRun(oldestId, { omitInput: true });
    const leftMs = oldest ? throttleFreeMs(oldest, place) - ports.clock.wallMs() : place.perMs;
    if (leftMs > 0 || suspects[0] === oldestId) throw refusal(place, isNested ? undefined : leftMs);
    // Its reminder is due, but no process has acted on it yet.
    suspects = [oldestId!];
  }
  try {
    await lines.remindOfStart(place, runId, ports.clock.wallMs() + place.perMs);
    return await store();
  } catch (thrown) {
    // If this fails too, a reminder frees the permit.
    const free = async () => (await isStored()) || (await lines.release(spec, place));
    await free().catch(() => undefined);
    throw thrown;
  }
}

function refusal({ name, limit, perMs }: ThrottlePlace, leftMs: number | undefined): AgentmaticError {
  const text = `Workflow "${name}" has reached its throttle of ${limit} in ${perMs} ms. Retry later or raise throttle.maxWaiting.`;
  const retry = leftMs !== undefined && { retryAfterMs: Math.ceil(Math.min(Math.max(1, leftMs), perMs)) };
  return new AgentmaticError("ResourceExhausted", text, { details: { limit: "throttle" }, ...retry });
}
