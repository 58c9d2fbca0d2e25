/** The HTTP API for runs: JSON routes, and server-sent events for streaming. */

import { type Context, Hono } from "hono";
import { AgentmaticError, invalid } from "../errors.ts";
import { systemPorts, type Timers } from "../ports.ts";
import { type DeliveryOptions, pickDelivery } from "../run/events/delivery-options.ts";
import type { EventKind } from "../run/events/run-event.ts";
import { moveRun } from "../run/move-run-to-version.ts";
import type { RunStatus } from "../run/record.ts";
import { checkOneOf } from "../run/request/field-validators.ts";
import type { CallerContext } from "../run/request/normalize-run-context.ts";
import { rejectIdentityKeys } from "../run/request/reject-identity-keys.ts";
import type { RunSettings } from "../run/request/run-settings.ts";
import { traceOf } from "../run/request/trace-context.ts";
import type {
  ContextOf,
  ForkRequest,
  JoinOptions,
  MoveOptions,
  NewRunOptions,
  OnDisconnect,
  ResumeRequest,
  ScheduleRequest,
  SubmitRequest,
  UpdateStateRequest,
} from "../run/runs-api.ts";
import { type PolledRuns, startPollers } from "../run/runs-api.ts";
import { dataApiOf } from "../run/thread-search-and-store-api.ts";
import type { RunContext } from "../run/worker-protocol-types.ts";
import { checkCsrf } from "./csrf.ts";
import { toErrorResponse } from "./error-response.ts";
import { longPoll } from "./keep-alive-json-response.ts";
import { limitBodySize } from "./limit-body-size.ts";
import { checkNestedObject, omitUndefined, parseQueryInteger, readBody } from "./request-body.ts";
import { eventStream, finalEventId } from "./server-sent-events.ts";
import { dataRoutes } from "./thread-search-and-store-routes.ts";

/** Options for `createRunsApp`. */
export interface RunsAppOptions {
  readonly contextOf?: ContextOf;
  /** The maximum size of a request body. Defaults to 16 MiB. */
  readonly bodyMaxBytes?: number;
  readonly timers?: Timers;
  /** Receives unexpected errors, which clients see only as "internal error". */
  readonly onError?: (error: unknown) => void;
}

const defaultMaxBodyBytes = 16 * 1024 * 1024;

const optionFields = [
  "runId",
  "version",
  "context",
  "whenBusy",
  "key",
  "priority",
  "maxSteps",
  "maxAttempts",
  "deadlineMs",
  "settings",
  "webhook",
  "metadata",
] as const satisfies readonly (keyof NewRunOptions)[];

const submitFields = ["graph", "threadId", "input", "checkpointId", ...optionFields] as const;
const contextFields = [
  "caller",
  "correlationId",
  "residency",
  "trace",
] as const satisfies readonly (keyof RunContext)[];
const settingFields = [
  "context",
  "durability",
  "maxConcurrency",
  "budget",
  "interruptBefore",
  "interruptAfter",
  "subgraphs",
] as const satisfies readonly (keyof RunSettings)[];

/**
 * Creates a Hono app with the routes for runs, threads, schedules and workers. Mount it or serve its `fetch`.
 *
 * @example app.route("/agents", createRunsApp(coordinator.runs));
 */
export function createRunsApp(api: PolledRuns, options: RunsAppOptions = {}): Hono<RunsEnv> {
  const { timers = systemPorts.timers, bodyMaxBytes = defaultMaxBodyBytes, contextOf, onError } = options;
  if (!(bodyMaxBytes >= 0)) throw invalid("bodyMaxBytes", `must be a number of bytes, got ${bodyMaxBytes}`);
  api[startPollers]?.();
  const runs = rejectIdentityKeys(api);
  const app = new Hono<RunsEnv>();
  const errorResponse = (thrown: unknown) => {
    if (!AgentmaticError.is(thrown)) onError?.(thrown);
    return toErrorResponse(thrown);
  };
  app.onError(errorResponse);
  app.use(async (c, next) => {
    checkCsrf(c.req.raw);
    c.set("known", (await contextOf?.(c.req.raw.headers)) ?? {});
    await next();
  });
  app.use(limitBodySize(bodyMaxBytes));

  app.post("/runs", async (c) => {
    const body = await readBody<SubmitRequest>(c.req.raw, [...submitFields, "events"]);
    const { graph } = body;
    if (typeof graph !== "string" || graph === "") throw invalid("graph", "must be the name of a graph");
    const isStreaming = wantsEvents(c);
    const joinOptions = isStreaming ? parseJoinOptions(c, body.events) : {};
    const run = await runs.submit({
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
    const { thread, graph, caller, after, limit } = c.req.query();
    const statuses = c.req.queries("status") as RunStatus[] | undefined;
    return c.json(
      await runs.list(
        omitUndefined({ statuses, threadId: thread, graph, caller, after, limit: parseQueryInteger("limit", limit) }),
      ),
    );
  });
  app.get("/runs/:id", async (c) => c.json(await runs.get(c.req.param("id"))));
  app.delete("/runs/:id", async (c) => c.json(await runs.cancel(c.req.param("id"))));
  app.post("/runs/:id/move", async (c) => {
    const options = await readBody<MoveOptions>(c.req.raw, ["version"]);
    return c.json(await moveRun(runs, c.req.param("id"), options));
  });
  app.post("/runs/:id/retry", async (c) => c.json(await runs.retry(c.req.param("id")), 201));
  app.get("/runs/:id/result", async (c) => {
    const { onDisconnect, output } = parseJoinOptions(c);
    const result = runs.wait(c.req.param("id"), omitUndefined({ onDisconnect, output }), requestSignal(c));
    const response = await longPoll(result, timers, errorResponse);
    // Keeps the headers that the application's middleware has set.
    return c.newResponse(response.body, response);
  });
  app.get("/runs/:id/events", async (c) => {
    const after = c.req.header("last-event-id") || c.req.query("after");
    // Status 204 tells an EventSource to stop reconnecting.
    if (after === finalEventId) return c.body(null, 204);
    const runId = c.req.param("id");
    // An EventSource gives up on any status but 200, so a transient error must not become an error status.
    const willReconnect = after !== undefined || wantsEvents(c);
    await runs.get(runId).catch((thrown: unknown) => {
      if (!willReconnect || !AgentmaticError.from(thrown).retryable) throw thrown;
    });
    return streamEvents(c, runId, { ...parseJoinOptions(c), ...omitUndefined({ after }) });
  });

  app.get("/threads", async (c) => {
    const { after, limit } = c.req.query();
    return c.json({ threads: await runs.threads(omitUndefined({ after, limit: parseQueryInteger("limit", limit) })) });
  });
  app.post("/threads/:id/resume", async (c) => {
    const body = await readBody<ResumeRequest>(c.req.raw, ["answer", "graph", "events", ...optionFields]);
    return c.json(
      await runs.resume({ ...withContext(c, body), ...parseDelivery(c), threadId: c.req.param("id") }),
      201,
    );
  });
  app.get("/threads/:id/state", async (c) => {
    const { checkpoint, ns } = c.req.query();
    return c.json(
      await runs.getState({ threadId: c.req.param("id"), ...omitUndefined({ checkpointId: checkpoint, ns }) }),
    );
  });
  app.post("/threads/:id/state", async (c) => {
    const fields = ["values", "asNode", "checkpointId", "graph", ...optionFields] as const;
    const { values = null, ...body } = await readBody<UpdateStateRequest>(c.req.raw, fields);
    return c.json(await runs.updateState({ ...withContext(c, body), values, threadId: c.req.param("id") }), 201);
  });
  app.get("/threads/:id/history", async (c) => {
    const { before: prefix, ns, limit } = c.req.query();
    const request = {
      threadId: c.req.param("id"),
      ...omitUndefined({ before: prefix, ns, limit: parseQueryInteger("limit", limit) }),
    };
    return c.json({ states: await runs.getHistory(request) });
  });
  app.post("/threads/:id/fork", async (c) => {
    const body = await readBody<ForkRequest>(c.req.raw, ["checkpointId", "newThreadId"]);
    return c.json(await runs.fork({ ...body, threadId: c.req.param("id") }), 201);
  });
  app.get("/schedules", async (c) => c.json({ schedules: await runs.schedules() }));
  app.put("/schedules/:id", async (c) => {
    const body = await readBody<ScheduleRequest>(c.req.raw, ["cron", "timeZone", "atMs", "run"]);
    if (!body.run) throw invalid("run", "is required: an object with the graph to run");
    checkNestedObject("run", body.run, submitFields);
    checkOptions(body.run, "run.");
    const run = { ...body.run, context: { ...body.run.context, ...c.get("known") } };
    return c.json(await runs.putSchedule({ ...body, run, scheduleId: c.req.param("id") }));
  });
  app.delete("/schedules/:id", async (c) => {
    await runs.deleteSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
  app.get("/workers", async (c) => c.json(await runs.workers()));
  app.route("/", dataRoutes(dataApiOf(runs)));
  return app;

  function streamEvents(
    c: RunsContext,
    runId: string,
    joinOptions: JoinOptions,
    headers: Record<string, string> = {},
  ): Response {
    const disconnected = new AbortController();
    const signal = AbortSignal.any([requestSignal(c), disconnected.signal]);
    const frames = runs.join(runId, joinOptions, signal)[Symbol.asyncIterator]();
    return new Response(
      eventStream(frames, timers, () => disconnected.abort(), { compact: isCompact(c), onError }),
      {
        headers: {
          ...headers,
          "content-type": "text/event-stream; charset=utf-8",
          "cache-control": "no-store",
          // Stops nginx from buffering the events.
          "x-accel-buffering": "no",
        },
      },
    );
  }
}

/** The Hono environment of the app that `createRunsApp` returns. */
export interface RunsEnv {
  /** `shutdown` aborts with `Unavailable` when the server ends its calls. */
  Bindings: { shutdown?: AbortSignal };
  Variables: { known: CallerContext };
}

type RunsContext = Context<RunsEnv>;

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
  const { events, on_disconnect: onDisconnect } = c.req.query();
  if (onDisconnect !== undefined && onDisconnect !== "cancel" && onDisconnect !== "continue") {
    throw invalid("on_disconnect", "must be cancel or continue");
  }
  return {
    events: events ? (events.split(",") as EventKind[]) : defaultKinds,
    ...(onDisconnect ? { onDisconnect: onDisconnect satisfies OnDisconnect } : {}),
    ...parseDelivery(c),
  };
}

function parseDelivery(c: RunsContext): DeliveryOptions {
  const output = c.req.query("output");
  checkOneOf("output", output, ["true", "false"]);
  const compact = isCompact(c);
  return pickDelivery({ output: output === undefined ? !compact : output === "true", mergeTokens: compact });
}

function isCompact({ req }: RunsContext): boolean {
  const format = req.query("format");
  checkOneOf("format", format, ["full", "compact"]);
  return format === "compact";
}

/** Rejects unknown fields, because a misspelled `residency` would silently leave the run unrestricted. */
function checkOptions({ context, settings }: Partial<NewRunOptions>, prefix = ""): void {
  checkNestedObject(`${prefix}context`, context, contextFields);
  checkNestedObject(`${prefix}settings`, settings, settingFields);
}

function withContext<Body extends Partial<NewRunOptions>>(c: RunsContext, body: Body): Body {
  checkOptions(body);
  const trace = traceOf(c.req.raw.headers);
  return { ...body, context: { ...(trace ? { trace } : {}), ...body.context, ...c.get("known") } };
}
