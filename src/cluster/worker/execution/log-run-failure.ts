import type { ErrorValue } from "../../../errors.ts";
import type { Logger } from "../../../ports.ts";
import { flattenCauses, originOf } from "../../../run/errors/serialize-error-cause.ts";
import { zoneOf } from "../../../run/ids.ts";
import { logNames, type ResidencyRule, type RunSpec } from "../../../run/run-record.ts";

export interface FailureLogOptions {
  /** Also logs the error's message and stack, for a run without a residency rule. */
  readonly logErrors?: boolean;
  /** Set for the worker of an app, which opens no port for the command line. */
  readonly isInApp?: boolean;
}

/**
 * Logs where a run failed. The error's message may contain state, so by default it is only stored with the run. Under a residency
 * rule or in a zone, its name and status and the correlation ID are omitted too, because logs may leave the region.
 */
export function logRunFailure(
  logger: Logger,
  spec: RunSpec,
  residency: ResidencyRule | undefined,
  error: ErrorValue,
  { logErrors, isInApp }: FailureLogOptions,
): void {
  const { code, details, cause } = error;
  const isRestricted = residency !== undefined || zoneOf(spec.runId) !== "";
  const command = isInApp ? "agentmatic runs show RUN --app (or --store URL)" : "agentmatic runs show";
  const stacks = flattenCauses(cause).flatMap(({ stack }) => stack ?? []);
  const content = logErrors &&
    !isRestricted && { errorMessage: error.message, stack: stacks.join("\nCaused by ") || undefined };
  logger.log("warn", content ? "Run failed" : `Run failed; see ${command} for its message and stack`, {
    ...logNames(spec),
    graph: spec.graph.name,
    node: details?.node,
    code,
    at: originOf(cause),
    ...(isRestricted ? { correlationId: undefined } : { error: cause?.name, status: cause?.status }),
    ...content,
  });
}
