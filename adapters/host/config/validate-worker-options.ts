/** Validates the option names passed to `serveWorker`. The CLI validates its flags separately. */
import { checkNames, type OptionNames } from "../../../src/errors.ts";
import type { ServeWorkerOptions } from "../serve-worker.ts";

const names: OptionNames<ServeWorkerOptions> = {
  listen: true,
  tls: true,
  access: true,
  origins: true,
  token: true,
  metrics: true,
  graphs: true,
  store: true,
  region: true,
  regionToken: true,
  zones: true,
  labels: true,
  name: true,
  slots: true,
  maxMemory: true,
  tokenWindowMs: true,
  heartbeatMs: true,
  leaseMs: true,
  pinVersions: true,
  busyMs: true,
  drainMs: true,
  readMaxBytes: true,
  limits: true,
  threadTtlMs: true,
  expireInterrupted: true,
  runTtlMs: true,
  telemetry: true,
  peer: true,
};

/** Throws `InvalidArgument` for an unknown option. A misspelt `access` would otherwise leave the port unprotected. */
export function checkWorkerOptions(options: ServeWorkerOptions): void {
  checkNames("", options, names);
}
