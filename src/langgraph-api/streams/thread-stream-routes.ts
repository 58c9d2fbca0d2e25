/** The streams that span a thread's runs, and the commands of protocol v2. */
import { Hono } from "hono";
import { isTerminal } from "../../run/record.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { readFields, readQuery, unsupported } from "../request/request-fields.ts";
import type { FoundRun } from "../runs/find-runs.ts";
import { authorizeThread, findThread } from "../threads/thread-access.ts";
import { type EventBatches, eventStreamResponse } from "./event-stream-response.ts";
import { streamRun } from "./v1-run-stream.ts";
import { executeCommand } from "./v2-protocol-commands.ts";
import { readSubscription, streamProtocol } from "./v2-thread-stream.ts";
import { followThread } from "./watch-thread-for-runs.ts";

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
      streamProtocol(call, followThread(call, id, signal), subscription, signal),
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
      streamRuns(call, followThread(call, id, signal), c.req.header("last-event-id"), signal);
    return eventStreamResponse(call, c.req.raw, open, { location: `/threads/${encodeURIComponent(id)}/stream` });
  });
  return app;
}

/** Concatenates the v1 streams of a thread's runs. An event ID is the run's ID and the position within that run. */
async function* streamRuns(
  call: ApiCall,
  batches: AsyncIterable<FoundRun[]>,
  lastEventId: string | undefined,
  signal: AbortSignal,
): EventBatches {
  const [lastRunKey, position] = lastEventId?.split("/") ?? [];
  const keyOf = ({ runId }: FoundRun) => encodeURIComponent(runId);
  const selectReplay = (runs: FoundRun[]) =>
    lastEventId
      ? runs.slice(Math.max(0, runs.map(keyOf).indexOf(lastRunKey!)))
      : runs.filter(({ status }) => !isTerminal(status));
  let isReplay = true;
  for await (const runs of batches) {
    for (const run of isReplay ? selectReplay(runs) : runs) {
      const options = {
        onDisconnect: "continue",
        lastEventId: keyOf(run) === lastRunKey ? position : undefined,
      } as const;
      for await (const events of streamRun(call, run, options, signal))
        yield events.map((event) => ({ ...event, id: event.id && `${keyOf(run)}/${event.id}` }));
    }
    isReplay = false;
  }
}
