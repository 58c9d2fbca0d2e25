/** The HTTP routes that submit, read, stream and control runs. */

import type { Hono } from "hono";
import { AgentmaticError, invalid } from "../../../errors.ts";
import type { Timers } from "../../../ports.ts";
import { moveRun } from "../../../run/api/repair/move-run-to-version.ts";
import type { ConfirmedRepairOptions, RepairOptions } from "../../../run/api/repair-api.ts";
import type { RetryFromOptions, RetryOptions } from "../../../run/api/retry-api.ts";
import type { JoinOptions, MoveOptions, OnDisconnect, SubmitRequest } from "../../../run/api/runs-api.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import type { RunStatus } from "../../../run/run-record.ts";
import { keepAliveJsonResponse } from "../keep-alive-json-response.ts";
import {
  isCompact,
  parseDelivery,
  queryOf,
  queryValues,
  type RunsContext,
  type RunsEnv,
  submitFields,
  withContext,
} from "../parse-run-options.ts";
import { omitUndefined, parseQueryBoolean, parseQueryInteger, readBody } from "../request-body.ts";
import { eventStream, finalEventId } from "../run-event-stream.ts";
import { eventStreamHeaders } from "../server-sent-events.ts";

interface RunRoutesOptions {
  readonly timers: Timers;
  readonly errorResponse: (thrown: unknown) => Response;
  readonly onError: ((error: unknown) => void) | undefined;
}

export function addRunRoutes(app: Hono<RunsEnv>, { timers, errorResponse, onError }: RunRoutesOptions): void {
  app.post("/runs", async (c) => {
    const body = await readBody<SubmitRequest>(c.req.raw, [...submitFields, "signal", "events"]);
    const { graph } = body;
    if (typeof graph !== "string" || graph === "") throw invalid("graph", "must be the name of a workflow or graph");
    const isStreaming = wantsEvents(c);
    const joinOptions = isStreaming ? parseJoinOptions(c, body.events) : {};
    const run = await c.var.runs.submit({
      ...withContext(c, body),
      graph,
      ...parseDelivery(c),
      ...(isStreaming ? { events: joinOptions.events ?? defaultEventKinds } : {}),
    });
    // The location is relative, because the host application may have stripped its mount path from the request.
    const headers = { location: `runs/${encodeURIComponent(run.runId)}` };
    if (!isStreaming) return c.json(run, 201, headers);
    return streamEvents(c, run.runId, { events: defaultEventKinds, ...joinOptions }, headers);
  });

  app.get("/runs", async (c) => {
    const { thread, graph, caller, user, tenant, after, limit } = queryOf(c);
    const statuses = queryValues(c, "status") as RunStatus[] | undefined;
    return c.json(
      await c.var.runs.list(
        omitUndefined({
          statuses,
          threadId: thread,
          graph,
          caller,
          user,
          tenant,
          after,
          limit: parseQueryInteger("limit", limit),
        }),
      ),
    );
  });
  app.get("/runs/:id", async (c) => c.json(await c.var.runs.get(c.req.param("id"))));
  app.delete("/runs/:id", async (c) => c.json(await c.var.runs.cancel(c.req.param("id"))));
  app.post("/runs/:id/move", async (c) => {
    const options = await readBody<MoveOptions>(c.req.raw, ["version"]);
    return c.json(await moveRun(c.var.runs, c.req.param("id"), options));
  });
  app.post("/runs/:id/retry", async (c) => {
    const { afterCleanup } = await readBody<RetryOptions>(c.req.raw, ["afterCleanup"], {
      from: "send it to POST /runs/{id}/retry-from",
    });
    return c.json(
      await c.var.runs.retry(c.req.param("id"), afterCleanup === undefined ? undefined : { afterCleanup }),
      201,
    );
  });
  app.post("/runs/:id/release-permit", async (c) => c.json(await c.var.runs.releasePermit(c.req.param("id"))));
  app.post("/runs/:id/retry-from", async (c) => {
    const options = await readBody<RetryFromOptions>(c.req.raw, ["from", "siblings", "confirm"]);
    return c.json(await c.var.runs.retryFrom(c.req.param("id"), options as RetryFromOptions), 201);
  });
  app.post("/runs/:id/retry-preview", async (c) => {
    const options = await readBody<RetryOptions>(c.req.raw, ["from", "siblings", "confirm"]);
    return c.json(await c.var.runs.previewRetry(c.req.param("id"), options));
  });
  app.post("/runs/:id/repair-preview", async (c) => {
    const options = await readBody<RepairOptions>(c.req.raw, ["action", "afterCleanup", "siblings", "repeatUnknown"]);
    return c.json(await c.var.runs.previewRepair(c.req.param("id"), options as RepairOptions));
  });
  app.post("/runs/:id/repair", async (c) => {
    const options = await readBody<ConfirmedRepairOptions>(c.req.raw, [
      "successors",
      "action",
      "afterCleanup",
      "siblings",
      "repeatUnknown",
      "confirm",
    ]);
    return c.json(await c.var.runs.repair(c.req.param("id"), options as ConfirmedRepairOptions));
  });
  app.get("/runs/:id/result", async (c) => {
    const { onDisconnect, output } = parseJoinOptions(c);
    const result = c.var.runs.wait(c.req.param("id"), omitUndefined({ onDisconnect, output }), requestSignal(c));
    const response = await keepAliveJsonResponse(result, timers, errorResponse);
    // Keeps the headers that the application's middleware has set.
    return c.newResponse(response.body, response);
  });
  app.get("/runs/:id/logs", async (c) => {
    const { after, follow } = queryOf(c);
    const request = {
      runId: c.req.param("id"),
      after: parseQueryInteger("after", after),
      follow: parseQueryBoolean("follow", follow),
    };
    return c.json(await c.var.runs.getLog(request, requestSignal(c)));
  });
  app.get("/runs/:id/events", async (c) => {
    const after = c.req.header("last-event-id") || queryOf(c).after;
    // Status 204 makes an EventSource stop reconnecting.
    if (after === finalEventId) return c.body(null, 204);
    const runId = c.req.param("id");
    // An EventSource gives up on any status but 200, so a transient error must not become an error status.
    const willReconnect = after !== undefined || wantsEvents(c);
    await c.var.runs.get(runId).catch((thrown: unknown) => {
      if (!willReconnect || !AgentmaticError.from(thrown).retryable) throw thrown;
    });
    return streamEvents(c, runId, { ...parseJoinOptions(c), ...omitUndefined({ after }) });
  });

  function streamEvents(
    c: RunsContext,
    runId: string,
    joinOptions: JoinOptions,
    headers: Record<string, string> = {},
  ): Response {
    const disconnected = new AbortController();
    const signal = AbortSignal.any([requestSignal(c), disconnected.signal]);
    const frames = c.var.runs.join(runId, joinOptions, signal)[Symbol.asyncIterator]();
    return new Response(
      eventStream(frames, timers, () => disconnected.abort(), { compact: isCompact(c), onError }),
      {
        headers: {
          ...headers,
          ...eventStreamHeaders,
          "content-type": "text/event-stream; charset=utf-8",
        },
      },
    );
  }
}

/** The event kinds that are streamed if the request specifies none. */
const defaultEventKinds: readonly EventKind[] = ["updates", "messages", "custom"];

/** Aborts when the client disconnects or the server shuts down. The abort reason distinguishes the two. */
function requestSignal({ req, env }: RunsContext): AbortSignal {
  const { signal } = req.raw;
  return env?.shutdown ? AbortSignal.any([signal, env.shutdown]) : signal;
}

function wantsEvents({ req }: RunsContext): boolean {
  return req.header("accept")?.includes("text/event-stream") === true;
}

function parseJoinOptions(c: RunsContext, defaultKinds = defaultEventKinds): JoinOptions {
  const { on_disconnect: onDisconnect } = queryOf(c);
  const events = queryValues(c, "events")?.join();
  if (onDisconnect !== undefined && onDisconnect !== "cancel" && onDisconnect !== "continue") {
    throw invalid("on_disconnect", "must be cancel or continue");
  }
  return {
    events: events ? (events.split(",") as EventKind[]) : defaultKinds,
    ...(onDisconnect ? { onDisconnect: onDisconnect satisfies OnDisconnect } : {}),
    ...parseDelivery(c),
  };
}
