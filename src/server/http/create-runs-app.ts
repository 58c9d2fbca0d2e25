/** The HTTP API for runs: JSON routes, and server-sent events for streaming. */

import { Hono } from "hono";
import { matchedRoutes, routePath } from "hono/route";
import { AgentmaticError, invalid } from "../../errors.ts";
import { systemPorts, type Timers } from "../../ports.ts";
import { confineToContext } from "../../run/api/confine-to-tenant.ts";
import { findRoute, maxBodyBytes } from "../../run/api/operations.ts";
import { rejectIdentityKeys } from "../../run/api/reject-identity-keys.ts";
import type { ContextOf, RunsApi } from "../../run/api/runs-api.ts";
import { overridingOwner } from "../../run/owner.ts";
import { pickContextFields } from "../../run/request/normalize-run-context.ts";
import { checkCsrf } from "./csrf.ts";
import { toErrorResponse } from "./error-response.ts";
import { limitBodySize } from "./limit-body-size.ts";
import type { RunsContext, RunsEnv } from "./parse-run-options.ts";
import { parseQuery } from "./query-parameters.ts";
import { addLongTermStoreRoutes } from "./routes/long-term-store-routes.ts";
import { addRunRoutes } from "./routes/run-routes.ts";
import { addScheduleRoutes } from "./routes/schedule-routes.ts";
import { addSearchRoutes } from "./routes/search-routes.ts";
import { addThreadRoutes } from "./routes/thread-routes.ts";

/** Options for `createRunsApp`. */
export interface RunsAppOptions {
  /** Derives each request's owner and residency rule from its headers. */
  readonly contextOf?: ContextOf;
  /** The maximum size of a request body. Defaults to 16 MiB. */
  readonly bodyMaxBytes?: number;
  /** Replaces the system's timers, mainly in tests. */
  readonly timers?: Timers;
  /** Receives unexpected errors, which clients see only as "internal error". */
  readonly onError?: (error: unknown) => void;
}

const defaultMaxBodyBytes = 16 * 1024 * 1024;

/**
 * Creates a Hono app with the routes for runs, threads, schedules and workers. Mount it or serve its `fetch`.
 */
export function createRunsApp(api: RunsApi, options: RunsAppOptions = {}): Hono<RunsEnv> {
  const { timers = systemPorts.timers, bodyMaxBytes = defaultMaxBodyBytes, contextOf, onError } = options;
  if (!(bodyMaxBytes >= 0)) throw invalid("bodyMaxBytes", `must be a number of bytes, got ${bodyMaxBytes}`);
  const runs = rejectIdentityKeys(api);
  const app = new Hono<RunsEnv>();
  const errorResponse = (thrown: unknown) => {
    if (!AgentmaticError.is(thrown)) onError?.(thrown);
    return toErrorResponse(thrown);
  };
  app.onError(errorResponse);
  app.use(async (c, next) => {
    // Applications mount this app directly, without the HTTP guard.
    checkCsrf(c.req.raw);
    const known = overridingOwner(pickContextFields(await contextOf?.(c.req.raw.headers)));
    c.set("known", known);
    c.set("runs", confineToContext(runs, known));
    c.set("query", readQuery(c));
    await next();
  });
  app.use((c, next) => limitBodySize(maxBodyBytes(findRoute(c.req.method, c.req.path), bodyMaxBytes))(c, next));

  addRunRoutes(app, { timers, errorResponse, onError });
  addThreadRoutes(app);
  addScheduleRoutes(app);
  addSearchRoutes(app);
  addLongTermStoreRoutes(app);
  app.get("/workers", async (c) => c.json(await c.var.runs.workers()));

  return app;
}

/** A host application can mount this app under a prefix, and have routes of its own there. */
function readQuery(c: RunsContext): URLSearchParams {
  if (!c.req.url.includes("?")) return new URLSearchParams();
  const given = new URL(c.req.url).searchParams;
  const prefixLength = routePath(c).length - "/*".length;
  const matched = matchedRoutes(c).find(({ method }, index) => method !== "ALL" && index > c.req.routeIndex);
  const route = matched && findRoute(matched.method, matched.path.slice(prefixLength))?.route;
  return route ? parseQuery(route, given) : given;
}
