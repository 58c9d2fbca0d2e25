/** The HTTP routes for a thread's record, state, history and signals. */
import type { Hono } from "hono";
import type { ForkRequest, ResumeRequest, UpdateStateRequest } from "../../../run/api/runs-api.ts";
import type { CreateThreadRequest, PatchThreadRequest } from "../../../run/api/thread-search-and-store-api.ts";
import type { SignalRequest } from "../../../run/request/signal-request.ts";
import {
  optionFields,
  parseDelivery,
  queryOf,
  type RunsEnv,
  resolveContext,
  withContext,
} from "../parse-run-options.ts";
import { omitUndefined, parseQueryInteger, readBody } from "../request-body.ts";

export function addThreadRoutes(app: Hono<RunsEnv>): void {
  app.post("/threads", async (c) => {
    const body = await readBody<CreateThreadRequest>(c.req.raw, ["threadId", "metadata", "ifExists", "context"]);
    return c.json(await c.var.runs.createThread({ ...body, context: resolveContext(c, body.context) }), 201);
  });
  app.get("/threads/:id", async (c) => c.json(await c.var.runs.getThread({ threadId: c.req.param("id") })));
  app.patch("/threads/:id", async (c) => {
    const { metadata = {} } = await readBody<PatchThreadRequest>(c.req.raw, ["metadata"]);
    return c.json(await c.var.runs.patchThread({ threadId: c.req.param("id"), metadata }));
  });
  app.delete("/threads/:id", async (c) => {
    await c.var.runs.deleteThread({ threadId: c.req.param("id") });
    return c.body(null, 204);
  });
  app.post("/threads/:id/signals", async (c) => {
    const body = await readBody<SignalRequest>(c.req.raw, ["name", "payload", "idempotencyKey", "context", "runId"]);
    const request = { name: "", ...body, threadId: c.req.param("id"), context: resolveContext(c, body.context) };
    return c.json(await c.var.runs.signal(request), 202);
  });

  app.get("/threads", async (c) => {
    const { tenant, after, limit } = queryOf(c);
    return c.json({
      threads: await c.var.runs.threads(omitUndefined({ tenant, after, limit: parseQueryInteger("limit", limit) })),
    });
  });
  app.post("/threads/:id/resume", async (c) => {
    const body = await readBody<ResumeRequest>(c.req.raw, ["answer", "graph", "events", ...optionFields]);
    return c.json(
      await c.var.runs.resume({ ...withContext(c, body), ...parseDelivery(c), threadId: c.req.param("id") }),
      201,
    );
  });
  app.get("/threads/:id/state", async (c) => {
    const { checkpoint, ns } = queryOf(c);
    return c.json(
      await c.var.runs.getState({ threadId: c.req.param("id"), ...omitUndefined({ checkpointId: checkpoint, ns }) }),
    );
  });
  app.post("/threads/:id/state", async (c) => {
    const fields = ["values", "asNode", "checkpointId", "graph", ...optionFields] as const;
    const { values = null, ...body } = await readBody<UpdateStateRequest>(c.req.raw, fields);
    return c.json(await c.var.runs.updateState({ ...withContext(c, body), values, threadId: c.req.param("id") }), 201);
  });
  app.get("/threads/:id/history", async (c) => {
    const { before, ns, limit } = queryOf(c);
    const request = {
      threadId: c.req.param("id"),
      ...omitUndefined({ before, ns, limit: parseQueryInteger("limit", limit) }),
    };
    return c.json({ states: await c.var.runs.getHistory(request) });
  });
  app.post("/threads/:id/fork", async (c) => {
    const body = await readBody<ForkRequest>(c.req.raw, ["checkpointId", "newThreadId", "keepProgress"]);
    return c.json(await c.var.runs.fork({ ...body, threadId: c.req.param("id") }), 201);
  });
}
