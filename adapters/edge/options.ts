/** The options of `edgeWorker`. */

import type { Access } from "../../src/auth/grant.ts";
import type { OptionNames } from "../../src/errors.ts";
import type { HttpGuardOptions } from "../../src/http/http-guard.ts";
import type { ContextOf } from "../../src/run/api/runs-api.ts";
import type { RequestScopeOptions } from "./request-scoped-cluster.ts";

/** Options for `edgeWorker`. */
export interface EdgeWorkerOptions extends RequestScopeOptions, Pick<HttpGuardOptions, "hosts"> {
  /**
   * Authenticates requests: `tokenAccess`, `jwtAccess` or a custom function. Without it, anyone can start and read
   * runs, and remote coordinators are rejected.
   */
  readonly access?: Access;
  /** Derives a run's context from the request headers. */
  readonly contextOf?: ContextOf;
  /** Origins allowed by CORS, such as `https://app.example`, or `*` for all. Default: same origin only. */
  readonly origins?: readonly string[] | "*";
}

export const edgeWorkerOptionNames: OptionNames<EdgeWorkerOptions> = {
  access: true,
  contextOf: true,
  origins: true,
  hosts: true,
  graphs: true,
  store: true,
  workers: true,
  transport: true,
  loadBalancing: true,
  region: true,
  zones: true,
  labels: true,
  name: true,
  slots: true,
  leaseMs: true,
  pinVersions: true,
  webhooks: true,
  ports: true,
};
