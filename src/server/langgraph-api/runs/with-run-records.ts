import { withMiddleware } from "../../../run/api/middleware.ts";
import type { OperationName } from "../../../run/api/operations.ts";
import type { RunsApi } from "../../../run/api/runs-api.ts";

const reads: ReadonlySet<OperationName> = new Set(["get", "wait", "join", "searchRuns"]);

/** In LangGraph, a resume is a run of its own, so its API reads the records that the runs API otherwise shows as one run. */
export function withRunRecords(runs: RunsApi): RunsApi {
  return withMiddleware(runs, {
    request: ({ name, request }) => (reads.has(name) ? { ...request, records: request.records ?? "one" } : request),
  });
}
