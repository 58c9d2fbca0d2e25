import type { ErrorValue } from "../../../errors.ts";
import type { Logger } from "../../../ports.ts";
import { originOf } from "../../../run/errors/serialize-error-cause.ts";
import { zoneOf } from "../../../run/ids.ts";
import { logNames, type ResidencyRule, type RunSpec } from "../../../run/run-record.ts";

/**
 * Logs where a run failed. The error's message may contain state, so it is only stored with the run. Under a residency
 * rule or in a zone, its name and status and the correlation ID are omitted too, because logs may leave the region.
 */
export function logRunFailure(
  logger: Logger,
  spec: RunSpec,
  residency: ResidencyRule | undefined,
  error: ErrorValue,
): void {
  const { code, details, cause } = error;
  const isRestricted = residency !== undefined || zoneOf(spec.runId) !== "";
  logger.log("warn", "Run failed; see agentmatic runs show for its message and stack", {
    ...logNames(spec),
    graph: spec.graph.name,
    node: details?.node,
    code,
    at: originOf(cause),
    ...(isRestricted ? { correlationId: undefined } : { error: cause?.name, status: cause?.status }),
  });
}
