import { Hono } from "hono";
import { AgentmaticError, fromErrorValue, invalid } from "../../../errors.ts";
import type { CheckpointRef, UpdateStateRequest } from "../../../run/api/runs-api.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { zoneOf } from "../../../run/ids.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { findRunnableAssistant } from "../assistants/assistant-records.ts";
import { fromClientValues } from "../graphs/message-conversion.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { ignoreDenied, ignoreNotFound } from "../request/api-errors.ts";
import { withAuthUser } from "../request/authorizer.ts";
import { hasEntries } from "../request/metadata-filters.ts";
import { readPage, scanPages } from "../request/paging.ts";
import { RequestFields, readFields, readQuery } from "../request/request-fields.ts";
import { toPublicId } from "../request/zone-prefixed-ids.ts";
import { detailsKey, stateUpdateMetadata } from "../runs/run-views.ts";
import { readGoto } from "../actions/to-submit-request.ts";
import { readWireState, type StateQuery, toCheckpoint, toWireState, type WireState } from "../threads/state-views.ts";
import { waitForStoppedText } from "../threads/stopped-answers.ts";
import { authorizeThread, graphOfThread } from "../thread-records/thread-access.ts";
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

/** With `ifCheckpointId`, throws `ThreadBusy` unless that is still the current checkpoint. */
export async function updateState(
  call: ApiCall,
  thread: ThreadView,
  fields: RequestFields,
  ifCheckpointId?: string,
): Promise<object> {
  const graph = graphOfThread(call, thread);
  if (!graph) throw invalid("thread_id", "the thread has no graph. Start a run on it, or set metadata.graph_id.");
  const { checkpointId, ns } = readCheckpoint(fields);
  if (ns && !graph.plan.hosted)
    throw invalid("checkpoint.checkpoint_ns", "must be empty unless the graph is a LangGraph.js graph");
  const options = omitUndefined({
    checkpointNs: ns,
    configurable: withAuthUser(call.auth, await readAssistantConfigurable(call, thread)),
    hasDefaultConfig: true,
  });
  const command = fields.nested("command");
  const request = omitUndefined({
    threadId: thread.threadId,
    graph: graph.plan.name,
    values: fromClientValues(graph, command.value("update") ?? fields.value("values") ?? null),
    asNode: fields.string("as_node"),
    checkpointId,
    context: call.context,
    metadata: stateUpdateMetadata,
    settings: graph.plan.hosted && { context: { __langgraph__: options } },
  });
  const goto = readGoto(graph, command);
  const updated = await (goto || ifCheckpointId
    ? submitUpdate(call, request, { goto, ifCheckpointId })
    : call.runs.updateState(request));
  call.notifier.notify(thread.threadId);
  const written = ns ? await call.runs.getState({ threadId: thread.threadId, ns }) : updated;
  const checkpoint = toCheckpoint(toPublicId(call, thread.threadId), written.checkpointId, ns);
  return { checkpoint, configurable: checkpoint };
}

/** A graph factory gets it under the config of the thread's last run, if there is one. */
async function readAssistantConfigurable(
  call: ApiCall,
  { metadata: { assistant_id } }: ThreadView,
): Promise<JsonObject> {
  if (typeof assistant_id !== "string") return {};
  const assistant = await findRunnableAssistant(call, assistant_id).catch(ignoreDenied);
  const configurable = new RequestFields(assistant?.config ?? {}, "config").object("configurable") ?? {};
  return Object.fromEntries(Object.entries(configurable).filter(([key]) => !/^(thread_id$|checkpoint_)/.test(key)));
}

async function submitUpdate(
  { runs }: ApiCall,
  { values, asNode, ...request }: UpdateStateRequest & { readonly graph: string },
  extras: { readonly goto: readonly Json[] | undefined; readonly ifCheckpointId: string | undefined },
): Promise<CheckpointRef> {
  const input = encodeValue(omitUndefined({ kind: "update", values, asNode, ...extras }), "command");
  const { runId, threadId } = await runs.submit({ ...request, whenBusy: "reject", encoded: { kind: "update", input } });
  const { run } = await runs.wait(runId, { output: false });
  if (run.error) throw fromErrorValue(run.error);
  return { threadId, checkpointId: run.checkpointId! };
}

function readCheckpoint(fields: RequestFields): StateQuery {
  const checkpoint = fields.nested("checkpoint");
  return {
    checkpointId: checkpoint.string("checkpoint_id") ?? fields.string("checkpoint_id"),
    ns: checkpoint.string("checkpoint_ns") || undefined,
  };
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
    const runId = state.originalRunId ?? state.runId;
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
async function readRunMetadata({ runs }: ApiCall, { threadId }: ThreadView, runId: string): Promise<JsonObject> {
  const run = zoneOf(runId) === zoneOf(threadId) ? await runs.get(runId).catch(ignoreNotFound) : undefined;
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
