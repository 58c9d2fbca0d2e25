/** The HTTP API of LangGraph's Agent Server, on top of the runs API. All durable state is in the store. */

import { Hono } from "hono";
import type { Action } from "../../run/auth/grant.ts";
import { checkOneOf } from "../../run/request/field-validators.ts";
import { limitBodySize } from "../http/limit-body-size.ts";
import type { ApiCall, ApiEnv, CallerScope } from "./request/api-call-context.ts";
import { notFound } from "./request/api-errors.ts";
import { type ConfigurableHeaders, createHeaderSelector } from "./request/configurable-headers.ts";
import { errorResponse } from "./request/error-responses.ts";
import { assistantRoutes } from "./routes/assistant-routes.ts";
import { cronRoutes } from "./routes/cron-routes.ts";
import { addCustomRoutes, type CustomApp } from "./routes/custom-routes.ts";
import { runRoutes } from "./routes/run-routes.ts";
import { stateRoutes } from "./routes/state-routes.ts";
import { storeRoutes } from "./routes/store-routes.ts";
import { threadRoutes } from "./routes/thread-routes.ts";
import { threadStreamRoutes } from "./routes/thread-stream-routes.ts";

export type RouteGroup = "assistants" | "threads" | "runs" | "store" | "meta";

export interface LangGraphAppOptions
  extends Pick<
    ApiCall,
    "graphs" | "ports" | "storeIndex" | "assistants" | "storeTtl" | "threadTtl" | "keepStoppedText" | "onError"
  > {
  readonly customApp: CustomApp | undefined;
  readonly configurableHeaders: ConfigurableHeaders | undefined;
  readonly version: string;
  readonly disable: readonly RouteGroup[];
  /** Throws unless the request has valid credentials with the needed permissions. */
  authenticate(request: Request, needed: readonly Action[]): Promise<CallerScope>;
}

const maxBodyBytes = 16 * 1024 * 1024;

const routeGroups: Readonly<Record<RouteGroup, readonly (() => Hono<ApiEnv>)[]>> = {
  assistants: [assistantRoutes],
  threads: [threadRoutes, stateRoutes],
  runs: [cronRoutes, runRoutes, threadStreamRoutes],
  store: [storeRoutes],
  meta: [],
};

/** The SDK sends these without a content type, so they look like forged requests. */
export const bodylessPosts: RegExp = /^\/threads\/[^/]+\/(copy|runs\/[^/]+\/cancel)$/;

/** Routes that use POST but only read. */
const readOnlyPosts = [
  /^\/(assistants|threads|runs\/crons)\/(search|count)$/,
  /^\/assistants\/[^/]+\/versions$/,
  /^\/threads\/[^/]+\/(history|state\/checkpoint|stream\/events)$/,
  /^\/store\/(items\/search|namespaces)$/,
];

export function createLangGraphApp({
  disable,
  authenticate,
  customApp,
  version,
  configurableHeaders,
  ...server
}: LangGraphAppOptions): Hono<ApiEnv> {
  for (const group of disable) checkOneOf("disable", group, Object.keys(routeGroups));
  const selectHeaders = createHeaderSelector(configurableHeaders);
  const respondWithError = (thrown: unknown) => errorResponse(thrown, server.onError);
  const app = new Hono<ApiEnv>();
  app.onError(respondWithError);
  app.notFound((c) => respondWithError(notFound("Route", `${c.req.method} ${c.req.path}`)));
  app.get("/ok", (c) => c.json({ ok: true }));
  if (!disable.includes("meta")) {
    const flags = { assistants: !disable.includes("assistants"), crons: !disable.includes("runs"), langsmith: false };
    app.get("/info", (c) => c.json({ version, context: "js", flags }));
  }
  app.use(async (c, next) => {
    c.set("call", {
      ...server,
      configurableHeaders: selectHeaders(c.req.raw.headers),
      ...(await authenticate(c.req.raw, requiredActions(c.req.method, c.req.path))),
    });
    await next();
  });
  app.use(limitBodySize(maxBodyBytes));
  if (customApp !== undefined) addCustomRoutes(app, customApp);
  for (const [group, factories] of Object.entries(routeGroups)) {
    if (!disable.includes(group as RouteGroup)) for (const createRoutes of factories) app.route("/", createRoutes());
  }
  return app;
}

/** Writes also need `read`, because their responses contain stored data. */
function requiredActions(method: string, path: string): readonly Action[] {
  const onlyReads =
    method === "POST" ? readOnlyPosts.some((route) => route.test(path)) : method === "GET" || method === "HEAD";
  return onlyReads ? ["read"] : ["run", "read"];
}
