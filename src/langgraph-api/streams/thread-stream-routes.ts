/** The streams that span a thread's runs, and the commands of protocol v2. */
import { Hono } from "hono";
import type { ApiEnv } from "../request/api-call-context.ts";
import { unsupported } from "../request/api-errors.ts";
import { readFields, readQuery } from "../request/request-fields.ts";
import { authorizeThread, findThread } from "../threads/thread-access.ts";
import { eventStreamResponse } from "./event-stream-response.ts";
import { streamThreadV1 } from "./protocol-v1/thread-stream.ts";
import { executeCommand } from "./protocol-v2/execute-command.ts";
import { readSubscription, streamThreadV2 } from "./protocol-v2/thread-stream.ts";
import { watchThreadForRuns } from "./watch-thread-for-runs.ts";

export function threadStreamRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/threads/:id");
  app.post("/commands", async (c) =>
    Response.json(await executeCommand(c.var.call, c.req.param("id"), await readFields(c.req.raw))),
  );
  app.post("/stream/events", async (c) => {
    const { call } = c.var;
    const id = c.req.param("id");
    const subscription = readSubscription(await readFields(c.req.raw));
    const filter = await call.auth.authorize("threads:read", { thread_id: id });
    // Rejects another user's thread while the response can still have an error status.
    await findThread(call, id, filter);
    return eventStreamResponse(call, c.req.raw, (signal) =>
      streamThreadV2(call, watchThreadForRuns(call, id, signal), subscription, signal),
    );
  });
  app.get("/stream", async (c) => {
    const { call } = c.var;
    const id = c.req.param("id");
    if (
      readQuery(c.req.raw)
        .strings("stream_mode")
        ?.some((mode) => mode !== "run_modes")
    )
      throw unsupported('A stream_mode other than "run_modes"', "Use client.threads.stream().");
    await authorizeThread(call, id);
    const open = (signal: AbortSignal) =>
      streamThreadV1(call, watchThreadForRuns(call, id, signal), c.req.header("last-event-id"), signal);
    return eventStreamResponse(call, c.req.raw, open, { location: `/threads/${encodeURIComponent(id)}/stream` });
  });
  return app;
}
