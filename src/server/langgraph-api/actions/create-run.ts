/** Authorizes a run, prepares its thread and submits it. */

import { toResumeValues } from "../../../engine/records/requests/resume-values.ts";
import { checkEndUserAnswers } from "../../../engine/records/requests/resume-writes.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { backgroundPorts, sleep } from "../../../ports.ts";
import type { SubmitRequest, ThreadState } from "../../../run/api/runs-api.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import type { EventKind } from "../../../run/events/run-event.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { temporaryKey } from "../../../run/store/thread-record.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { findRunnableAssistant } from "../assistants/assistant-records.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound, notFound } from "../request/api-errors.ts";
import { newDelayedRunId } from "../request/delayed-run-ids.ts";
import { type AuthFilter, hasEntries, matchesFilter } from "../request/metadata-filters.ts";
import { RequestFields } from "../request/request-fields.ts";
import { allEventKinds, readStreamModes, toEventKinds } from "../request/stream-modes.ts";
import { toStoredId } from "../request/zone-prefixed-ids.ts";
import {
  type FoundRun,
  listPendingDelayedRuns,
  listThreadRuns,
  toDelayedRun,
  waitUntilAdmitted,
} from "../runs/find-runs.ts";
import { detailsKey, detailsOf, isGraphRun } from "../runs/run-views.ts";
import { refresh } from "../runs/wait-for-run.ts";
import { findThread, tryCreateThread } from "../thread-records/thread-access.ts";
import { restartTtl } from "../thread-records/thread-ttl.ts";
import { isAwaitingChildren } from "../threads/thread-views.ts";
import { cancelRun, rollBackRuns } from "./cancel-runs.ts";
import { isEndUser, toSubmitRequest } from "./to-submit-request.ts";

/** How the client follows the run, which decides what is recorded for it. `protocol` is stream protocol v2. */
export type Delivery = "background" | "wait" | "stream" | "protocol";

/** How long a stateless run stays readable after its end, for clients that reconnect. */
const temporaryThreadLingerMs = 60_000;
/** How many earlier runs are searched for their position on the thread. Cron runs and native API runs record none. */
const maxOrdinalLookback = 100;
/** Keeps a run's metadata within its size limit. */
const maxAnsweredIds = 50;
const maxDelaySeconds = 100 * 365 * 24 * 60 * 60;

/** Without a `threadId`, the run is stateless. */
export async function createRun(
  call: ApiCall,
  threadId: string | undefined,
  body: RequestFields,
  delivery: Delivery,
): Promise<FoundRun> {
  const id = threadId ?? crypto.randomUUID();
  // These reads delay the first token, so they overlap. Their results and errors count only after authorization.
  const unfilteredThread = findThread(call, id, {});
  const followingOrdinal = threadId === undefined ? undefined : nextOrdinal(call, id);
  void Promise.allSettled([unfilteredThread, followingOrdinal]);
  const assistant = await findRunnableAssistant(call, body.requiredString("assistant_id"));
  const delaySeconds = body.number("after_seconds") ?? 0;
  if (delaySeconds > maxDelaySeconds) throw invalid("after_seconds", "must be at most 100 years");
  const atMs = Math.ceil(call.ports.clock.wallMs() + delaySeconds * 1_000);
  const runId = delaySeconds > 0 ? newDelayedRunId(atMs) : crypto.randomUUID();
  const configurable = { ...body.nested("config").object("configurable"), ...call.configurableHeaders };
  const mayCreate = threadId === undefined || body.oneOf("if_not_exists", ["create", "reject"]) === "create";
  const event = {
    thread_id: id,
    run_id: runId,
    assistant_id: assistant.assistant_id,
    status: "pending",
    metadata: body.object("metadata") ?? {},
    multitask_strategy: body.string("multitask_strategy") ?? "enqueue",
    if_not_exists: mayCreate ? "create" : "reject",
    after_seconds: delaySeconds,
    kwargs: { ...body.json, config: { ...body.object("config"), configurable } },
  };
  const filter = await call.auth.authorize("threads:create_run", event);
  const fields = new RequestFields(event.kwargs);
  const existing = await unfilteredThread;
  if (existing && !matchesFilter(existing.metadata, filter)) throw notFound("Thread", id);
  if (!existing && !mayCreate) throw notFound("Thread", id);

  const { events, ...modes } = planStreaming(fields, delivery);
  const ordinal = existing?.lastRunId && followingOrdinal ? await followingOrdinal : 1;
  const draft = {
    assistant,
    fields,
    metadata: event.metadata,
    threadMetadata: existing?.metadata,
    ordinal,
    isThreadBusy: existing?.status === "busy",
    isAwaitingChildren:
      existing !== undefined && fields.value("input") !== undefined && (await isAwaitingChildren(call, existing)),
    ...modes,
  };
  const request = toSubmitRequest(call, { ...draft, runId });
  const displaced = existing ? await findDisplacedDelayedRuns(call, existing, request, delaySeconds > 0) : [];

  const labels = { graph_id: assistant.graph_id, assistant_id: assistant.assistant_id };
  const isTemporary = threadId === undefined && body.oneOf("on_completion", ["delete", "keep"]) !== "keep";
  const metadata = { ...event.metadata, ...labels, ...(isTemporary && { [temporaryKey]: true }) };
  const thread = existing ?? (await createThreadForRun(call, id, metadata, filter));
  const ttl = existing && restartTtl(call, existing.metadata);
  if (ttl || !hasEntries(thread.metadata, labels))
    await call.data.patchThread({ threadId: thread.threadId, metadata: { ...labels, ...ttl } });

  const bound = {
    ...(await addResumeDetails(call, thread, request, fields.nested("command"))),
    threadId: thread.threadId,
    events,
  };
  const storedId = zoned(zoneOf(thread.threadId), runId);
  const run =
    delaySeconds > 0 ? await scheduleRun(call, storedId, bound, atMs) : await submitRun(call, storedId, bound);
  if (request.whenBusy === "rollback") await rollBackRuns(call, displaced);
  else for (const delayed of displaced) await cancelRun(call, delayed);
  call.notifier.notify(thread.threadId);
  // A webhook is retried for a day and needs the run's result. The hourly sweep waits for its delivery.
  if (isTemporary && request.webhook === undefined) void deleteThreadAfterRun(call, run);
  return run;
}

function planStreaming(
  fields: RequestFields,
  delivery: Delivery,
): { streamModes: string[]; recordedModes: string[]; events: readonly EventKind[] } {
  const streamModes = readStreamModes(fields) ?? ["values"];
  switch (delivery) {
    case "wait":
      return { streamModes, recordedModes: streamModes, events: [] };
    case "stream":
      return { streamModes, recordedModes: streamModes, events: toEventKinds(streamModes) };
    case "protocol":
      return { streamModes: [...streamModes, "protocol"], recordedModes: ["protocol"], events: allEventKinds };
    case "background":
      // The current useStream queues messages as background runs, and expects their tokens on the thread's stream.
      return { streamModes, recordedModes: [...streamModes, "messages-tuple", "custom"], events: allEventKinds };
  }
}

async function nextOrdinal(call: ApiCall, id: string): Promise<number> {
  let distance = 1;
  for await (const run of listThreadRuns(call, toStoredId(call, id), 2)) {
    if (!isGraphRun(run)) continue;
    const { ordinal } = detailsOf(run);
    if (ordinal !== undefined) return ordinal + distance;
    if (++distance > maxOrdinalLookback) break;
  }
  return distance;
}

async function createThreadForRun(
  call: ApiCall,
  id: string,
  metadata: JsonObject,
  filter: AuthFilter,
): Promise<ThreadView> {
  const event = { thread_id: id, metadata, if_exists: "do_nothing" };
  await call.auth.authorize("threads:create", event);
  const thread = (await tryCreateThread(call, id, event.metadata)) ?? (await findThread(call, id, filter));
  if (!thread) throw notFound("Thread", id);
  return thread;
}

/** Records the checkpoint and interrupts that a run resumes, for its streams. A busy thread's are not known yet. */
async function addResumeDetails(
  call: ApiCall,
  { threadId, status }: ThreadView,
  request: SubmitRequest,
  command: RequestFields,
): Promise<SubmitRequest> {
  const { checkpointId, ...fromCurrent } = request;
  if (status === "busy" || !(checkpointId || request.encoded)) return request;
  const state = await call.runs.getState({ threadId }).catch(ignoreNotFound);
  if (!state || (checkpointId && checkpointId !== state.checkpointId)) return request;
  const resume = command.value("resume");
  if (resume !== undefined && isEndUser(call)) checkEndUserAnswers(state.interrupts, toResumeValues(resume));
  const isHosted = call.graphs.get(request.graph)?.plan.hosted;
  const details = omitUndefined({
    ...detailsOf(request),
    resumedFrom: isHosted && request.encoded && !command.value("update") ? state.checkpointId : undefined,
    answered: findAnswered(state, resume).slice(0, maxAnsweredIds),
  });
  // useStream names the current checkpoint in every run. A native graph would fork from it, and restart paused subgraphs.
  return { ...(isHosted ? request : fromCurrent), metadata: { ...request.metadata, [detailsKey]: details } };
}

function findAnswered({ interrupts }: ThreadState, resume: unknown): string[] {
  if (resume === undefined) return [];
  return interrupts.map(({ id }) => id).filter((id) => interrupts.length === 1 || (isObject(resume) && id in resume));
}

async function submitRun(call: ApiCall, runId: string, request: SubmitRequest): Promise<FoundRun> {
  const run = await call.runs.submit({ ...request, runId });
  // A resume is answered with the run that it continues.
  return run.runId === runId ? run : await refresh(call, { ...run, runId });
}

async function scheduleRun(call: ApiCall, scheduleId: string, run: SubmitRequest, atMs: number): Promise<FoundRun> {
  // The thread may have moved on by the time the run starts.
  const { resumedFrom: _checkpoint, ...details } = detailsOf(run);
  const metadata = { ...run.metadata, [detailsKey]: { ...details, requestedAtMs: call.ports.clock.wallMs() } };
  return toDelayedRun(await call.runs.putSchedule({ scheduleId, atMs, run: { ...run, metadata } }));
}

/** A multitask strategy also applies to delayed runs, which the store does not know yet. Throws `ThreadBusy` for `reject`. */
async function findDisplacedDelayedRuns(
  call: ApiCall,
  { threadId, status }: ThreadView,
  { whenBusy }: SubmitRequest,
  isDelayed: boolean,
): Promise<FoundRun[]> {
  if (whenBusy === "enqueue" || whenBusy === "hold") return [];
  const pending = await listPendingDelayedRuns(call, threadId);
  if (whenBusy === "reject" && (pending.length > 0 || (isDelayed && status === "busy")))
    throw new AgentmaticError(
      "ThreadBusy",
      "The thread has an unfinished run. Wait for it, or choose another multitask_strategy.",
    );
  return pending;
}

/** If this process stops first, or the run enters a durable wait, a coordinator's hourly sweep deletes the thread. */
async function deleteThreadAfterRun(call: ApiCall, run: FoundRun): Promise<void> {
  const { runs, data } = call;
  const ports = backgroundPorts(call.ports);
  try {
    await waitUntilAdmitted({ ...call, ports }, run, new AbortController().signal);
    await runs.wait(run.runId, { output: false, until: "pause" }).catch(ignoreNotFound);
    await sleep(ports.timers, temporaryThreadLingerMs);
    const ended = await runs.get(run.runId).catch(ignoreNotFound);
    if (!ended?.waiting || ended.waiting.reason === "answer") await data.deleteThread({ threadId: run.threadId });
  } catch (thrown) {
    ports.logger.log("warn", "Failed to delete the thread of a stateless run", {
      runId: run.runId,
      code: AgentmaticError.from(thrown).code,
    });
  }
}
