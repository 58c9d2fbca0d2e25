/** The streams that span a thread's runs, and the commands of protocol v2. */
import { Hono } from "hono";
import type { ApiEnv } from "../request/api-call-context.ts";
import { readFields, readQuery } from "../request/request-fields.ts";
import { eventStreamResponse } from "../streams/event-stream-response.ts";
import { readThreadStreamModes, streamThreadV1 } from "../streams/protocol-v1/thread-stream.ts";
import { executeCommand } from "../streams/protocol-v2/execute-command.ts";
import { failureGraceOf, readSubscription, streamThreadV2 } from "../streams/protocol-v2/thread-stream.ts";
import { watchThreadForRuns } from "../streams/watch-thread-for-runs.ts";
import { authorizeThread, findThread } from "../thread-records/thread-access.ts";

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
      streamThreadV2(
        call,
        watchThreadForRuns(call, id, signal, { failureGraceMs: failureGraceOf(subscription) }),
        subscription,
        signal,
      ),
    );
  });
  app.get("/stream", async (c) => {
    const { call } = c.var;
    const id = c.req.param("id");
    const modes = readThreadStreamModes(readQuery(c.req.raw));
    await authorizeThread(call, id);
    const open = (signal: AbortSignal) =>
      streamThreadV1(call, id, { modes, lastEventId: c.req.header("last-event-id") }, signal);
    const location = `/threads/${encodeURIComponent(id)}/stream${new URL(c.req.url).search}`;
    return eventStreamResponse(call, c.req.raw, open, { location });
  });
  return app;
}
