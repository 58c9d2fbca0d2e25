/** Evaluates cron patterns. Croner loads on first use, since most services have no such schedule. */
import { AgentmaticError, invalid } from "../../errors.ts";
import { neverMs } from "../../run/store/schedule-documents.ts";
import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";

export const loadCroner: LazyModule<typeof import("croner")> = lazyImport(() => import("croner"));

/** Returns the pattern's first time after `afterMs`, or `neverMs`. Throws `InvalidArgument`. */
export async function nextTickMs(
  { cron, timeZone = "UTC" }: { cron: string; timeZone: string | undefined },
  afterMs: number,
): Promise<number> {
  const { Cron } = await loadCroner();
  try {
    const next = new Cron(cron, { timezone: timeZone, paused: true }).nextRun(new Date(afterMs));
    return next?.getTime() ?? neverMs;
  } catch (thrown) {
    throw invalid("cron", `"${cron}" in ${timeZone}: ${AgentmaticError.from(thrown).message}`);
  }
}

/** Like `nextTickMs` for a new schedule, whose fields are unchecked and which must have a next time. */
export async function firstTickMs(times: Parameters<typeof nextTickMs>[0], afterMs: number): Promise<number> {
  checkTimeZone(times.timeZone);
  const nextMs = await nextTickMs(times, afterMs);
  if (nextMs === neverMs) throw invalid("cron", `"${times.cron}" matches no future time`);
  return nextMs;
}

type Times = { readonly cron?: string | undefined; readonly timeZone?: string | undefined };

export function hasSameTimes(a: Times, b: Times): boolean {
  return a.cron !== undefined && a.cron === b.cron && (a.timeZone ?? "UTC") === (b.timeZone ?? "UTC");
}

/** Croner treats a number as a UTC offset, and a huge offset makes it loop forever. */
export function checkTimeZone(timeZone: unknown): void {
  if (timeZone !== undefined && typeof timeZone !== "string")
    throw invalid("timeZone", 'must be an IANA time zone name, such as "Europe/Berlin"');
}
