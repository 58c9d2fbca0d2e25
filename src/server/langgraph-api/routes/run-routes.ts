import { Hono } from "hono";
import { errorValue, invalid } from "../../../errors.ts";
import type { OnDisconnect } from "../../../run/api/runs-api.ts";
import { runStatuses } from "../../../run/run-record.ts";
import { keepAliveEmptyResponse, keepAliveJsonResponse } from "../../http/keep-alive-json-response.ts";
import { readJson } from "../../http/request-body.ts";
import { cancelRun, deleteRun, rollBackRuns } from "../actions/cancel-runs.ts";
import { createRun } from "../actions/create-run.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { ignoreDenied, ignoreNotFound } from "../request/api-errors.ts";
import { toPublicError, toRunError } from "../request/error-responses.ts";
import { pageResponse, readPage, take } from "../request/paging.ts";
import { RequestFields, readFields, readQuery } from "../request/request-fields.ts";
import { readStreamModes } from "../request/stream-modes.ts";
import { mayAddress, toPublicId } from "../request/zone-prefixed-ids.ts";
import {
  authorizeRun,
  type FoundRun,
  listDelayedRuns,
  listRuns,
  type RunAddress,
  waitUntilAdmitted,
} from "../runs/find-runs.ts";
import { toWireRunsWithInput } from "../runs/pending-inputs.ts";
import { requestedAtMs, runPath, toWireOutput, toWireRun, wireStatuses } from "../runs/run-views.ts";
import { waitForRun } from "../runs/wait-for-run.ts";
import { eventStreamResponse } from "../streams/event-stream-response.ts";
import { type RunStreamOptions, streamRun } from "../streams/protocol-v1/run-stream.ts";
import { authorizeThread } from "../thread-records/thread-access.ts";
import { ThreadQuery } from "../threads/thread-query.ts";

type CancelAction = "interrupt" | "rollback";

const maxBatchSize = 100;
const concurrentThreads = 16;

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
  runs.get("/:runId", async (c) => {
    const [run] = await toWireRunsWithInput(c.var.call, [await authorizeRun(c.var.call, c.req.param())]);
    return Response.json(run);
  });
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
    const action = readCancelAction(query);
    const run = await authorizeRun(c.var.call, c.req.param(), "update", { action });
    const { ports } = c.var.call;
    const cancelled = applyCancelAction(c.var.call, [run], action);
    if (!query.value("wait")) return await keepAliveEmptyResponse(cancelled, c.req.raw, ports.timers, 202);
    const waitForEnd = () => waitForRun(c.var.call, run, { output: false }, c.req.raw.signal).catch(ignoreNotFound);
    return await keepAliveEmptyResponse(cancelled.then(waitForEnd), c.req.raw, ports.timers);
  });
  runs.delete("/:runId", async (c) => {
    const { call } = c.var;
    const run = await authorizeRun(call, c.req.param(), "delete");
    return await keepAliveEmptyResponse(deleteRun(call, run), c.req.raw, call.ports.timers);
  });

  const app = new Hono<ApiEnv>();
  app.get("/threads/:threadId/runs", async (c) => {
    const query = readQuery(c.req.raw);
    const { limit, offset } = readPage(query);
    const { threadId } = await authorizeThread(c.var.call, c.req.param("threadId"));
    const found = await take(runsWithStatus(c.var.call, threadId, query.strings("status")), offset + limit + 1);
    const page = found.slice(offset, offset + limit);
    const showsInput = query.strings("select")?.includes("kwargs") ?? true;
    return pageResponse(
      showsInput ? await toWireRunsWithInput(c.var.call, page) : page.map((run) => toWireRun(c.var.call, run)),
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
    const action = readCancelAction(readQuery(c.req.raw));
    const { call } = c.var;
    const selected = selectRuns(call, await readFields(c.req.raw), action);
    return await keepAliveEmptyResponse(applyCancelAction(call, selected, action), c.req.raw, call.ports.timers);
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
  const result = waitUntilAdmitted(call, run, signal).then(async (isAdmitted) =>
    isAdmitted ? toWireOutput(call, await waitForRun(call, run, { onDisconnect }, signal)) : {},
  );
  // The output of a functional graph need not be an object.
  const body = result.then((output) => ({ toJSON: () => output }));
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
  const delayedIds = new Set(delayed.map(({ runId }) => runId));
  delayed.sort((a, b) => requestedAtMs(b) - requestedAtMs(a));
  for await (const run of listRuns(call, { threadId, statuses })) {
    while (delayed[0] && requestedAtMs(delayed[0]) >= requestedAtMs(run)) yield delayed.shift()!;
    if (!delayedIds.has(run.runId)) yield run;
  }
  yield* delayed;
}

function readCancelAction(query: RequestFields): CancelAction {
  return query.oneOf("action", ["interrupt", "rollback"]) ?? "interrupt";
}

/** A rollback is complete before the response, so that a crash cannot lose it. It leaves runs that have ended by themselves. */
async function applyCancelAction(
  call: ApiCall,
  runs: Iterable<FoundRun> | AsyncIterable<FoundRun>,
  action: CancelAction,
): Promise<void> {
  const undone: FoundRun[] = [];
  for await (const run of runs) {
    if (action === "interrupt") await cancelRun(call, run);
    else if (["queued", "running", "cancelled"].includes(run.status) || (await isCurrentPause(call, run)))
      undone.push(run);
  }
  await rollBackRuns(call, undone);
}

async function isCurrentPause(call: ApiCall, { status, threadId, runId }: FoundRun): Promise<boolean> {
  if (status !== "interrupted") return false;
  const [latest] = await take(listRuns(call, { threadId, statuses: runStatuses }), 1);
  return latest?.runId === runId;
}

async function* selectRuns(call: ApiCall, fields: RequestFields, action: CancelAction): AsyncGenerator<FoundRun, void> {
  const threadId = fields.string("thread_id");
  const runIds = fields.ids("run_ids");
  if (runIds) {
    for (const runId of runIds) yield await authorizeRun(call, { threadId, runId }, "update", { action });
    return;
  }
  const status = fields.oneOf("status", ["pending", "running", "all"]);
  if (!status) throw invalid("body", "must have run_ids or a status");
  const thread = threadId === undefined ? undefined : await authorizeThread(call, threadId, "update", { action });
  const wanted = status === "all" ? ["pending", "running"] : [status];
  for await (const run of thread ? runsWithStatus(call, thread.threadId, wanted) : runsOfUser(call, wanted, action)) {
    const id = toPublicId(call, run.threadId);
    if (mayAddress(call, id) && (await authorizeThread(call, id, "update", { action }).catch(ignoreDenied))) yield run;
  }
}

/** Goes through the user's threads, so that other users' runs and schedules are not loaded. */
async function* runsOfUser(
  call: ApiCall,
  wanted: readonly string[],
  action: CancelAction,
): AsyncGenerator<FoundRun, void> {
  const query = await queryOwnThreads(call, action);
  if (!query.isRestricted) return yield* runsWithStatus(call, undefined, wanted);
  const threadIds: string[] = [];
  const readBatch = async () =>
    (await Promise.all(threadIds.splice(0).map((id) => take(runsWithStatus(call, id, wanted))))).flat();
  for await (const { threadId } of query.all())
    if (threadIds.push(threadId) === concurrentThreads) yield* await readBatch();
  yield* await readBatch();
}

/** Uses the user's filter for searching threads, or else the one for updating them. */
async function queryOwnThreads(call: ApiCall, action: CancelAction): Promise<ThreadQuery> {
  const everyThread = () => ({ metadata: {}, offset: 0, limit: maxBatchSize });
  const search = await ThreadQuery.authorize(call, everyThread()).catch(ignoreDenied);
  if (search?.isRestricted) return search;
  // A handler may fail without a thread ID. It is asked again for each run.
  const filter = await call.auth.authorize("threads:update", { action }).catch(() => ({}));
  return new ThreadQuery(call, everyThread(), filter);
}
