import { AgentmaticError } from "../../../errors.ts";
import type { MoveOptions, RunsApi, RunView } from "../runs-api.ts";

/** Calls `runs.move`. Throws `Unsupported` if a custom implementation lacks it. */
export async function moveRun(
  runs: RunsApi,
  runId: string,
  options?: MoveOptions,
  signal?: AbortSignal,
): Promise<RunView> {
  if (!runs.move) throw new AgentmaticError("Unsupported", "This RunsApi does not implement move().");
  return await runs.move(runId, options, signal);
}
