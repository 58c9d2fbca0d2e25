/** Puts a project's own Hono app between authentication and the built-in routes, as LangGraph.js's server does. */
import type { Hono, HonoRequest, MiddlewareHandler } from "hono";
import { invalid } from "../../../errors.ts";
import { copyRequest, withUsedBody } from "../../http/copy-request.ts";
import type { ApiEnv } from "../request/api-call-context.ts";

/** A Hono app, which may come from another copy of Hono. */
export interface CustomApp {
  readonly routes: readonly unknown[];
}

const parsedBodies: WeakMap<HonoRequest, Promise<unknown>> = new WeakMap();

export function addCustomRoutes(app: Hono<ApiEnv>, custom: CustomApp): void {
  if (!Array.isArray(custom?.routes)) throw invalid("app", "must be a Hono app");
  app.use(prepareContext);
  app.route("/", custom as Hono);
  app.use(restoreBody);
}

const prepareContext: MiddlewareHandler = async (c, next) => {
  const { user } = (c.var as ApiEnv["Variables"]).call.auth;
  if (user) c.set("auth", { user, scopes: user.permissions });
  if (c.req.raw.bodyUsed) c.req.raw = withUsedBody(c.req.raw);
  // Middleware edits a request by changing the parsed body, so every reader must get the same object.
  const parse = c.req.json.bind(c.req);
  c.req.json = <Body>() => {
    if (!parsedBodies.has(c.req)) parsedBodies.set(c.req, parse());
    return parsedBodies.get(c.req) as Promise<Body>;
  };
  await next();
  // CORS headers are added later, and those of a redirect or a fetched response are immutable.
  c.res = new Response(c.res.body, c.res);
};

/** The built-in routes read the raw request, which middleware may have consumed. */
const restoreBody: MiddlewareHandler = async ({ req }, next) => {
  if (req.raw.bodyUsed) {
    const json: unknown = await parsedBodies.get(req)?.catch(() => undefined);
    const text = json === undefined ? await req.text() : JSON.stringify(json);
    req.raw = copyRequest(req.raw, { body: new TextEncoder().encode(text) });
  }
  await next();
};
