import type { RunsApi } from "../api/runs-api.ts";
import { isRevocation } from "./watch-credential-revocation.ts";

/**
 * Repeats `wait` and `join` with the client's current token when the server ends them because the previous one expired.
 * This needs no retry limit: a repeat either has valid credentials or fails with `Unauthenticated` or `PermissionDenied`.
 */
export function retryOnTokenExpiry(runs: Required<RunsApi>): Required<RunsApi> {
  return {
    ...runs,
    async wait(runId, options, signal) {
      for (;;) {
        try {
          return await runs.wait(runId, options, signal);
        } catch (thrown) {
          if (!isRevocation(thrown)) throw thrown;
        }
      }
    },
    async *join(runId, options = {}, signal) {
      for (let position = options; ; ) {
        try {
          for await (const frame of runs.join(runId, position, signal)) {
            if (frame.type === "event" && frame.id !== "") position = { ...options, after: frame.id };
            yield frame;
          }
          return;
        } catch (thrown) {
          if (!isRevocation(thrown)) throw thrown;
        }
      }
    },
  };
}
