import { Hono } from "hono";
import { AgentmaticError } from "../../../errors.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { zoneOf } from "../../../run/ids.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { updateState } from "../actions/update-state.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { hasEntries } from "../request/metadata-filters.ts";
import { readPage, scanPages } from "../request/paging.ts";
import { type RequestFields, readFields, readQuery } from "../request/request-fields.ts";
import { readClientRun } from "../runs/client-runs.ts";
import { detailsKey } from "../runs/run-views.ts";
import { authorizeThread } from "../thread-records/thread-access.ts";
import { readCheckpoint, readWireState, toWireState, type WireState, writerIdOf } from "../threads/state-views.ts";
import { waitForStoppedText } from "../threads/stopped-answers.ts";
import { hasDelayedRun } from "../threads/thread-views.ts";

export function stateRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/threads/:id");
  app.get("/state/:checkpointId?", async (c) => {
    const { id, checkpointId } = c.req.param();
    const thread = await authorizeThread(c.var.call, id);
    if (!checkpointId) await waitForStoppedText(c.var.call, thread);
    const subgraphs = Boolean(readQuery(c.req.raw).value("subgraphs"));
    return Response.json(await readWireState(c.var.call, thread, { checkpointId, subgraphs }));
  });
  app.post("/state/checkpoint", async (c) => {
    const fields = await readFields(c.req.raw);
    const thread = await authorizeThread(c.var.call, c.req.param("id"));
    return Response.json(
      await readWireState(c.var.call, thread, { ...readCheckpoint(fields), subgraphs: fields.boolean("subgraphs") }),
    );
  });
  app.post("/state", async (c) => {
    const thread = await authorizeThread(c.var.call, c.req.param("id"), "update");
    const fields = await readFields(c.req.raw);
    // The store refuses an update during any other run, but does not know a delayed one yet.
    if (await hasDelayedRun(c.var.call, thread))
      throw new AgentmaticError("ThreadBusy", "The thread has a delayed run. Wait for it, or cancel it.");
    return Response.json(await updateState(c.var.call, thread, fields));
  });
  app.on(["GET", "POST"], "/history", async (c) => {
    const fields = c.req.method === "POST" ? await readFields(c.req.raw) : readQuery(c.req.raw);
    const thread = await authorizeThread(c.var.call, c.req.param("id"));
    return Response.json(await readHistory(c.var.call, thread, fields));
  });
  return app;
}

async function readHistory(call: ApiCall, thread: ThreadView, fields: RequestFields): Promise<WireState[]> {
  const { limit } = readPage(fields);
  const { ns, checkpointId } = readCheckpoint(fields);
  if (checkpointId) return [await readWireState(call, thread, { ns, checkpointId })];
  if (!readBefore(fields)) await waitForStoppedText(call, thread);
  const states = scanPages(async (before = readBefore(fields)) => {
    const page = await call.runs.getHistory(omitUndefined({ threadId: thread.threadId, ns, before, limit }));
    return [page, page.at(-1)?.checkpointId];
  });
  const history: WireState[] = [];
  const filter = fields.object("metadata") ?? {};
  const runMetadata = new Map<string, JsonObject>();
  for await (const state of states) {
    const runId = writerIdOf(state);
    // Only a filter justifies a read for each run.
    if (Object.keys(filter).length > 0 && runId && !runMetadata.has(runId))
      runMetadata.set(runId, await readRunMetadata(call, thread, runId));
    const wire = await toWireState(call, thread, state);
    const metadata = { ...runMetadata.get(runId), ...wire.metadata };
    if (hasEntries(metadata, filter) && history.push({ ...wire, metadata }) === limit) break;
  }
  return history;
}

/** A copied or imported checkpoint names a run of another thread or zone, which the user may not be allowed to read. */
async function readRunMetadata(call: ApiCall, { threadId }: ThreadView, runId: string): Promise<JsonObject> {
  const run = zoneOf(runId) === zoneOf(threadId) ? await readClientRun(call, runId) : undefined;
  if (run?.threadId !== threadId) return {};
  const { [detailsKey]: _details, ...metadata } = run.metadata ?? {};
  return metadata;
}

/** Clients send an ID, a checkpoint or a config. */
function readBefore(fields: RequestFields): string | undefined {
  if (typeof fields.value("before") === "string") return fields.string("before");
  const before = fields.nested("before");
  return before.string("checkpoint_id") ?? before.nested("configurable").string("checkpoint_id");
}
