export { createRunsApp, type RunsAppOptions } from "./create-runs-app.ts";
export type { RunsEnv } from "./parse-run-options.ts";
export {
  createOperationsApp,
  type Health,
  type OperationsOptions,
  prometheusContentType,
} from "./routes/health-and-metrics-routes.ts";
