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
