import type { Timers } from "../../../src/ports.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import {
  type Reauthorize,
  type RevocationWatch,
  watchRevocation,
} from "../../../src/run/auth/watch-credential-revocation.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";

/** Ends `wait` and `join` when their credentials stop being valid. For fetch handlers, which do not own the connection. */
export function endCallsOnRevocation(runs: RunsApi, reauthorize: Reauthorize | undefined, timers: Timers): RunsApi {
  if (!reauthorize) return runs;
  const watch = (caller: AbortSignal | undefined): RevocationWatch => {
    const { signal, stop } = watchRevocation(reauthorize, timers);
    caller?.addEventListener("abort", stop, { once: true });
    return { signal: caller ? AbortSignal.any([caller, signal]) : signal, stop };
  };
  return overrideMethods<RunsApi>(runs, {
    wait(runId, options, caller) {
      const { signal, stop } = watch(caller);
      return runs.wait(runId, options, signal).finally(stop);
    },
    async *join(runId, options, caller) {
      const { signal, stop } = watch(caller);
      try {
        yield* runs.join(runId, options, signal);
      } finally {
        stop();
      }
    },
  });
}
