export {
  createOperationsApp,
  type Health,
  type OperationsOptions,
  prometheusContentType,
} from "./health-and-metrics-routes.ts";
export type { RunsEnv } from "./parse-run-options.ts";
export { createRunsApp, type RunsAppOptions } from "./run-routes.ts";
