import type { Logger } from "../../ports.ts";
import { logNames, type RunRecord } from "../run-record.ts";

/** Logs a run that this process has just dead-lettered. No worker is left to log its failure. */
export function logDeadLetter(logger: Logger, { spec, state }: RunRecord): void {
  logger.log("error", "Run was dead-lettered; see agentmatic runs show, and retry it once the cause is fixed", {
    ...logNames(spec),
    graph: spec.graph.name,
    attempts: state.poison,
  });
}
