/** A cron is a record with the client's payload and, while it is enabled, a schedule with the same ID. */

import { Hono } from "hono";
import { AgentmaticError } from "../../../errors.ts";
import type { ScheduleRequest, ScheduleView } from "../../../run/api/runs-api.ts";
import { isInfrastructureError } from "../../../run/errors/transient-store-errors.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import type { ItemSummary } from "../../../storage/long-term-store/item-summary.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { toSubmitRequest } from "../actions/to-submit-request.ts";
import { findRunnableAssistant, resolveAssistantId } from "../assistants/assistant-records.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { ignoreDenied, ignoreNotFound, notFound } from "../request/api-errors.ts";
import { type AuthFilter, createSummaryFilter, hasEntries, matchesFilter } from "../request/metadata-filters.ts";
import { countMatches, readPage, sortedPageResponse } from "../request/paging.ts";
import { RequestFields, readFields } from "../request/request-fields.ts";
import { readStreamModes } from "../request/stream-modes.ts";
import { toStoredId } from "../request/zone-prefixed-ids.ts";
import { authorizeThread, findThread } from "../thread-records/thread-access.ts";

interface Cron {
  readonly cron_id: string;
  readonly assistant_id: string;
  readonly thread_id: string | null;
  readonly user_id: string | null;
  readonly payload: JsonObject;
  readonly metadata: JsonObject;
  readonly created_at: string;
  readonly updated_at: string;
}

export function cronRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>();
  app.on("POST", ["/runs/crons", "/threads/:threadId/runs/crons"], async (c) =>
    Response.json(await createCron(c.var.call, c.req.param("threadId"), await readFields(c.req.raw))),
  );
  app.post("/runs/crons/search", async (c) => {
    const fields = await readFields(c.req.raw);
    return await sortedPageResponse(() => searchCrons(c.var.call, fields), "cron_id", fields);
  });
  app.post("/runs/crons/count", async (c) =>
    Response.json(await countMatches(searchCrons(c.var.call, await readFields(c.req.raw)))),
  );
  app.patch("/runs/crons/:id", async (c) => {
    const { call } = c.var;
    const fields = await readFields(c.req.raw);
    const changes = {
      cron_id: c.req.param("id"),
      schedule: fields.string("schedule"),
      payload: fields.json,
      metadata: fields.object("metadata") ?? {},
    };
    const previous = await authorizeCron(call, "update", changes);
    const cron = {
      ...previous,
      payload: { ...previous.payload, ...changes.payload },
      metadata: { ...previous.metadata, ...changes.metadata },
      updated_at: toTimestamp(call.ports.clock.wallMs()),
    };
    return Response.json(await saveCron(call, cron, previous));
  });
  app.delete("/runs/crons/:id", async (c) => {
    const { call } = c.var;
    const { cron_id } = await authorizeCron(call, "delete", { cron_id: c.req.param("id") });
    await call.runs.deleteSchedule(toStoredId(call, cron_id)).catch(ignoreNotFound);
    await call.records.delete("crons", cron_id);
    return c.body(null, 204);
  });
  return app;
}

async function createCron(call: ApiCall, threadId: string | undefined, fields: RequestFields): Promise<object> {
  const now = toTimestamp(call.ports.clock.wallMs());
  const cron = {
    cron_id: crypto.randomUUID(),
    assistant_id: resolveAssistantId(call, fields.requiredString("assistant_id")),
    thread_id: threadId ?? null,
    user_id: call.auth.user?.identity ?? null,
    schedule: fields.requiredString("schedule"),
    payload: fields.json,
    metadata: fields.object("metadata") ?? {},
    created_at: now,
    updated_at: now,
  };
  await call.auth.authorize("crons:create", cron);
  return await saveCron(call, cron);
}

async function authorizeCron(call: ApiCall, action: string, value: { readonly cron_id: string }): Promise<Cron> {
  const filter = await call.auth.authorize(`crons:${action}`, value);
  const cron = await call.records.get<Cron>("crons", value.cron_id, filter).catch(ignoreNotFound);
  if (cron && matchesFilter(cron.metadata, filter) && (await mayUseThread(call, cron, "update", filter))) return cron;
  throw notFound("Cron", value.cron_id);
}

async function mayUseThread(call: ApiCall, cron: Cron, action: string, cronFilter: AuthFilter): Promise<boolean> {
  const filter = await threadFilterOf(call, cron, action, cronFilter);
  return filter !== undefined && matchesFilter(cron.metadata, filter);
}

async function mayReadSummarized(call: ApiCall, summary: ItemSummary, cronFilter: AuthFilter): Promise<boolean> {
  const cron = { cron_id: summary.id!, user_id: summary.cron!.user, thread_id: summary.cron!.threadId };
  const filter = await threadFilterOf(call, cron, "read", cronFilter).catch((thrown: unknown) => {
    // The cron's own residency rule decides whether it is left out.
    if (AgentmaticError.is(thrown, "ResidencyViolation")) return {};
    throw thrown;
  });
  return filter !== undefined && createSummaryFilter(filter)(summary);
}

/**
 * An application that guards only threads still expects their crons to be private. Returns a filter for the cron's
 * metadata, or undefined to deny access.
 */
async function threadFilterOf(
  call: ApiCall,
  cron: Pick<Cron, "cron_id" | "user_id" | "thread_id">,
  action: string,
  cronFilter: AuthFilter,
): Promise<AuthFilter | undefined> {
  const { user } = call.auth;
  if (!user || cron.user_id === user.identity) return {};
  if (cron.thread_id !== null)
    return await authorizeThread(call, cron.thread_id, action).then(() => ({}), ignoreDenied);
  if (Object.keys(cronFilter).length > 0) return {};
  // A stateless cron has no thread yet, so the user's thread filter applies to the cron itself.
  return await call.auth.authorize(`threads:${action}`, { thread_id: cron.cron_id }).catch(ignoreDenied);
}

/** The record is written first, so that a crash cannot leave a schedule that its owner is unable to find. */
async function saveCron(call: ApiCall, cron: Cron, previous?: Cron): Promise<object> {
  const { runs, records } = call;
  const request = await toScheduleRequest(call, cron);
  const isEnabled = new RequestFields(cron.payload).boolean("enabled") ?? true;
  await records.put("crons", cron.cron_id, cron);
  try {
    if (isEnabled) return toWireCron(cron, await runs.putSchedule(request));
    await runs.deleteSchedule(request.scheduleId).catch(ignoreNotFound);
    return toWireCron(cron, undefined);
  } catch (thrown) {
    if (!isInfrastructureError(thrown))
      await (previous ? records.put("crons", cron.cron_id, previous) : records.delete("crons", cron.cron_id));
    throw thrown;
  }
}

/** A cron starts runs, so the user must be allowed to do that too. */
async function toScheduleRequest(
  call: ApiCall,
  { cron_id, assistant_id, thread_id, payload, metadata }: Cron,
): Promise<ScheduleRequest> {
  const assistant = await findRunnableAssistant(call, assistant_id);
  const kwargs = structuredClone({ config: { configurable: {} }, ...payload, input: payload.input ?? {} });
  const event = {
    thread_id,
    assistant_id,
    run_id: cron_id,
    status: "pending",
    metadata: { ...metadata, cron_id },
    kwargs,
  };
  const filter = await call.auth.authorize("threads:create_run", event);
  const thread = thread_id === null ? undefined : await findThread(call, thread_id, filter);
  if (thread_id !== null && !thread) throw notFound("Thread", thread_id);
  const fields = new RequestFields(event.kwargs);
  fields.forbid("command", "Pass an input.");
  const streamModes = readStreamModes(fields) ?? ["values"];
  const run = toSubmitRequest(call, {
    assistant,
    fields,
    metadata: event.metadata,
    streamModes,
    recordedModes: streamModes,
  });
  return omitUndefined({
    scheduleId: toStoredId(call, cron_id),
    cron: fields.requiredString("schedule"),
    untilMs: fields.timestampMs("end_time"),
    timeZone: fields.string("timezone"),
    run: thread ? { ...run, threadId: thread.threadId } : run,
  });
}

async function* searchCrons(call: ApiCall, fields: RequestFields): AsyncGenerator<object, void> {
  const assistant = fields.string("assistant_id");
  const wanted = omitUndefined({
    assistant_id: assistant && resolveAssistantId(call, assistant),
    thread_id: fields.string("thread_id"),
    enabled: fields.boolean("enabled"),
  });
  const query = { ...wanted, metadata: fields.object("metadata") ?? {}, ...readPage(fields) };
  const filter = await call.auth.authorize("crons:search", query);
  const mayRead = (summary: ItemSummary) => mayReadSummarized(call, summary, filter);
  for await (const cron of call.records.search<Cron>("crons", filter, mayRead)) {
    if (!hasEntries(cron.metadata, query.metadata) || !(await mayUseThread(call, cron, "read", filter))) continue;
    const scheduleId = toStoredId(call, cron.cron_id);
    const schedules = await call.runs.schedules(undefined, { scheduleId });
    const wire = toWireCron(
      cron,
      schedules.find((schedule) => schedule.scheduleId === scheduleId),
    );
    if (hasEntries(wire, wanted)) yield wire;
  }
}

function toWireCron(cron: Cron, schedule: ScheduleView | undefined): object {
  return {
    ...cron,
    schedule: cron.payload.schedule,
    timezone: cron.payload.timezone ?? null,
    end_time: cron.payload.end_time ?? null,
    on_run_completed: "keep",
    enabled: schedule !== undefined,
    // `toJSON` gives null for a schedule that never fires again.
    next_run_date: schedule ? new Date(schedule.nextMs).toJSON() : null,
  };
}
