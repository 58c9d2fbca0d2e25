import { Hono } from "hono";
import { errorValue, invalid } from "../../errors.ts";
import { keepAliveJsonResponse } from "../../http/keep-alive-json-response.ts";
import { readJson } from "../../http/request-body.ts";
import type { OnDisconnect } from "../../run/api/runs-api.ts";
import { runStatuses } from "../../run/run-record.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { ignoreDenied, ignoreNotFound, unsupported } from "../request/api-errors.ts";
import { toPublicError, toRunError } from "../request/error-responses.ts";
import { pageResponse, readPage, take } from "../request/paging.ts";
import { RequestFields, readFields, readQuery } from "../request/request-fields.ts";
import { mayAddress, toPublicId } from "../request/zone-prefixed-ids.ts";
import { eventStreamResponse } from "../streams/event-stream-response.ts";
import { type RunStreamOptions, streamRun } from "../streams/protocol-v1/run-stream.ts";
import { readStreamModes } from "../streams/stream-modes.ts";
import { authorizeThread } from "../threads/thread-access.ts";
import { createRun } from "./create-run.ts";
import {
  authorizeRun,
  type FoundRun,
  listDelayedRuns,
  listRuns,
  type RunAddress,
  waitUntilAdmitted,
} from "./find-runs.ts";
import { followWaits } from "./follow-run.ts";
import { runPath, toWireOutput, toWireRun, wireStatuses } from "./run-views.ts";

const maxBatchSize = 100;

/** Serves both `/threads/:threadId/runs` and the stateless `/runs`. */
export function runRoutes(): Hono<ApiEnv> {
  const runs = new Hono<ApiEnv>();
  runs.post("/", async (c) => {
    const { call } = c.var;
    const run = await createRun(call, c.req.param("threadId"), await readFields(c.req.raw), "background");
    return Response.json(toWireRun(call, run), { headers: { "content-location": runPath(call, run) } });
  });
  for (const [delivery, respond] of [
    ["wait", waitResponse],
    ["stream", streamResponse],
  ] as const) {
    runs.post(`/${delivery}`, async (c) => {
      const fields = await readFields(c.req.raw);
      const onDisconnect = fields.oneOf("on_disconnect", ["cancel", "continue"]) ?? "continue";
      const run = await createRun(c.var.call, c.req.param("threadId"), fields, delivery);
      return respond(c.var.call, c.req.raw, run, { onDisconnect });
    });
  }
  runs.get("/:runId", async (c) => Response.json(toWireRun(c.var.call, await authorizeRun(c.var.call, c.req.param()))));
  for (const [name, respond] of [
    ["join", waitResponse],
    ["stream", streamResponse],
  ] as const) {
    runs.get(`/:runId/${name}`, async (c) => {
      const { call } = c.var;
      const run = await authorizeRun(call, c.req.param());
      return respond(call, c.req.raw, run, await readJoinOptions(call, c.req.raw, c.req.param()));
    });
  }
  runs.post("/:runId/cancel", async (c) => {
    const query = readQuery(c.req.raw);
    const run = await authorizeRun(c.var.call, c.req.param(), "update", readCancelAction(query));
    await cancelRun(c.var.call, run);
    if (!query.value("wait")) return c.body(null, 202);
    await c.var.call.runs.wait(run.runId, { ...followWaits, output: false }, c.req.raw.signal).catch(ignoreNotFound);
    return c.body(null, 204);
  });
  runs.delete("/:runId", async (c) => {
    await authorizeRun(c.var.call, c.req.param(), "delete");
    throw unsupported("Deleting one run", "Delete its thread, or configure run retention.");
  });

  const app = new Hono<ApiEnv>();
  app.get("/threads/:threadId/runs", async (c) => {
    const query = readQuery(c.req.raw);
    const { limit, offset } = readPage(query);
    const { threadId } = await authorizeThread(c.var.call, c.req.param("threadId"));
    const found = await take(runsWithStatus(c.var.call, threadId, query.strings("status")), offset + limit + 1);
    return pageResponse(
      found.slice(offset, offset + limit).map((run) => toWireRun(c.var.call, run)),
      found.length,
      query,
    );
  });
  app.post("/runs/batch", async (c) => {
    const bodies = new RequestFields({ body: await readJson(c.req.raw) }).nestedList("body");
    if (bodies.length > maxBatchSize)
      throw invalid("body", `must have at most ${maxBatchSize} runs, got ${bodies.length}`);
    const created: object[] = [];
    for (const body of bodies)
      created.push(toWireRun(c.var.call, await createRun(c.var.call, undefined, body, "wait")));
    return Response.json(created);
  });
  app.post("/runs/cancel", async (c) => {
    await cancelRuns(c.var.call, await readFields(c.req.raw), readCancelAction(readQuery(c.req.raw)));
    return c.body(null, 204);
  });
  return app.route("/runs", runs).route("/threads/:threadId/runs", runs);
}

async function readJoinOptions(call: ApiCall, request: Request, address: RunAddress): Promise<RunStreamOptions> {
  const query = readQuery(request);
  const cancels = Boolean(query.value("cancel_on_disconnect"));
  if (cancels) await authorizeRun(call, address, "update", { action: "interrupt" });
  return {
    onDisconnect: cancels ? "cancel" : "continue",
    modes: readStreamModes(query),
    lastEventId: request.headers.get("last-event-id") ?? undefined,
  };
}

async function waitResponse(
  call: ApiCall,
  { signal }: Request,
  run: FoundRun,
  { onDisconnect }: { onDisconnect: OnDisconnect },
): Promise<Response> {
  const result = waitUntilAdmitted(call, run, signal).then(() =>
    call.runs.wait(run.runId, { ...followWaits, onDisconnect }, signal),
  );
  // The output of a functional graph need not be an object.
  const body = result.then((ended) => ({ toJSON: () => toWireOutput(call, ended) }));
  const toFailure = (thrown: unknown) =>
    Response.json({ __error__: toRunError(errorValue(toPublicError(thrown, call.onError))) });
  const response = await keepAliveJsonResponse(body, call.ports.timers, toFailure);
  response.headers.set("content-location", runPath(call, run));
  return response;
}

function streamResponse(call: ApiCall, request: Request, run: FoundRun, options: RunStreamOptions): Response {
  const path = runPath(call, run);
  const headers = { "content-location": path, location: `${path}/stream` };
  return eventStreamResponse(call, request, (signal) => streamRun(call, run, options, signal), headers);
}

async function* runsWithStatus(
  call: ApiCall,
  threadId: string | undefined,
  wanted: readonly string[] | undefined,
): AsyncGenerator<FoundRun, void> {
  const statuses = runStatuses.filter((status) => wanted?.includes(wireStatuses[status]) ?? true);
  if (statuses.length === 0) return;
  const delayed = (await listDelayedRuns(call, { threadId })).filter(
    (run) => run.threadId === (threadId ?? run.threadId) && statuses.includes(run.status),
  );
  yield* delayed;
  for await (const run of listRuns(call, { threadId, statuses }))
    if (!delayed.some(({ runId }) => runId === run.runId)) yield run;
}

function readCancelAction(query: RequestFields): { action: string } {
  const action = query.oneOf("action", ["interrupt", "rollback"]) ?? "interrupt";
  if (action === "rollback")
    throw unsupported("Cancelling with rollback", 'Start the next run with multitask_strategy "rollback".');
  return { action };
}

async function cancelRun({ runs }: ApiCall, { runId, schedule }: FoundRun): Promise<void> {
  if (schedule) await runs.deleteSchedule(schedule.scheduleId).catch(ignoreNotFound);
  await runs.cancel(runId).catch(ignoreNotFound);
}

async function cancelRuns(call: ApiCall, fields: RequestFields, action: object): Promise<void> {
  const threadId = fields.string("thread_id");
  const runIds = fields.ids("run_ids");
  if (runIds) {
    for (const runId of runIds) await cancelRun(call, await authorizeRun(call, { threadId, runId }, "update", action));
    return;
  }
  const status = fields.oneOf("status", ["pending", "running", "all"]);
  if (!status) throw invalid("body", "must have run_ids or a status");
  const thread = threadId === undefined ? undefined : await authorizeThread(call, threadId, "update", { ...action });
  for await (const run of runsWithStatus(
    call,
    thread?.threadId,
    status === "all" ? ["pending", "running"] : [status],
  )) {
    const id = toPublicId(call, run.threadId);
    if (mayAddress(call, id) && (await authorizeThread(call, id, "update", { ...action }).catch(ignoreDenied)))
      await cancelRun(call, run);
  }
}
