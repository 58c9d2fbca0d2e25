import { Hono } from "hono";
import { AgentmaticError } from "../../errors.ts";
import { temporaryKey } from "../../run/store/thread-record.ts";
import { type ThreadView, threadStatuses } from "../../run/thread-search-and-store-api.ts";
import { type ApiCall, type ApiEnv, ignoreNotFound, mayAddress, toPublicId } from "../request/api-call-context.ts";
import { equalityConditions, hasEntries, matchesFilter } from "../request/authorizer.ts";
import { pageResponse, readPage, scanPages, sortAndSlice, take } from "../request/paging.ts";
import { RequestFields, readFields, unsupported } from "../request/request-fields.ts";
import { updateState } from "./state-routes.ts";
import { readWireState, toThreadSummary, toWireThread } from "./state-views.ts";
import { authorizeThread, deleteThread, findThread, tryCreateThread } from "./thread-access.ts";

const retentionHint = "Configure retention on the store instead.";

export function threadRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/threads");
  const respond = async (call: ApiCall, thread: ThreadView) => Response.json(await toWireThread(call, thread));
  app.post("/", async (c) => respond(c.var.call, await createThread(c.var.call, await readFields(c.req.raw))));
  app.post("/search", async (c) => searchThreads(c.var.call, await readFields(c.req.raw)));
  app.post("/count", async (c) =>
    Response.json((await take(matchingThreads(c.var.call, await readFields(c.req.raw)))).length),
  );
  app.post("/prune", async (c) =>
    Response.json({ pruned_count: await pruneThreads(c.var.call, await readFields(c.req.raw)) }),
  );
  app.get("/:id", async (c) => respond(c.var.call, await authorizeThread(c.var.call, c.req.param("id"))));
  app.on("PATCH", ["/:id", "/:id/state"], async (c) => {
    const { call } = c.var;
    const fields = await readFields(c.req.raw);
    fields.forbid("ttl", retentionHint);
    const changes = { metadata: fields.object("metadata") ?? {} };
    const { threadId } = await authorizeThread(call, c.req.param("id")!, "update", changes);
    const thread = await call.data.patchThread({ threadId, metadata: changes.metadata });
    return c.req.header("prefer") === "return=minimal" ? c.body(null, 204) : respond(call, thread);
  });
  app.delete("/:id", async (c) => {
    await deleteThread(c.var.call, await authorizeThread(c.var.call, c.req.param("id"), "delete"));
    return c.body(null, 204);
  });
  app.post("/:id/copy", async (c) => respond(c.var.call, await copyThread(c.var.call, c.req.param("id"))));
  return app;
}

/** The record is created first, so that the copied state never exists without an owner. */
async function copyThread(call: ApiCall, id: string): Promise<ThreadView> {
  const source = await authorizeThread(call, id);
  const { [temporaryKey]: _temporary, ...metadata } = source.metadata;
  const { threadId } = await createThread(call, new RequestFields({ metadata }));
  try {
    await call.runs.fork({ threadId: source.threadId, newThreadId: threadId }).catch(ignoreNotFound);
  } catch (thrown) {
    await call.data.deleteThread({ threadId }).catch(call.onError);
    throw thrown;
  }
  return await call.data.getThread({ threadId });
}

async function createThread(call: ApiCall, fields: RequestFields): Promise<ThreadView> {
  fields.forbid("ttl", retentionHint);
  const updates = fields.nestedList("supersteps").flatMap((superstep) => superstep.nestedList("updates"));
  for (const update of updates) update.forbid("command", "Pass values and as_node.");
  const id = fields.string("thread_id") ?? crypto.randomUUID();
  const request = {
    thread_id: id,
    metadata: fields.object("metadata") ?? {},
    if_exists: fields.oneOf("if_exists", ["raise", "do_nothing"]) ?? "raise",
  };
  const filter = await call.auth.authorize("threads:create", request);
  if (updates.length > 0) {
    const updatable = await call.auth.authorize("threads:update", { thread_id: id });
    if (!matchesFilter(request.metadata, updatable))
      throw new AgentmaticError(
        "PermissionDenied",
        `The user may not update thread ${id}. Create it without supersteps.`,
      );
  }
  const created = await tryCreateThread(call, id, request.metadata);
  if (created) {
    for (const update of updates) await updateState(call, created, update);
    return created;
  }
  // The response contains the thread's state, so the permission to create threads is not enough.
  const existing = request.if_exists === "do_nothing" && (await authorizeThread(call, id).catch(ignoreNotFound));
  if (existing && matchesFilter(existing.metadata, filter)) return existing;
  throw new AgentmaticError("AlreadyExists", `Thread ${id} already exists. Choose another ID.`);
}

async function pruneThreads(call: ApiCall, fields: RequestFields): Promise<number> {
  if (fields.oneOf("strategy", ["delete", "keep_latest"]) === "keep_latest")
    throw unsupported("keep_latest", retentionHint);
  let count = 0;
  for (const id of fields.ids("thread_ids") ?? []) {
    const thread = await authorizeThread(call, id, "delete").catch(ignoreNotFound);
    if (!thread) continue;
    await deleteThread(call, thread);
    count++;
  }
  return count;
}

async function searchThreads(call: ApiCall, fields: RequestFields): Promise<Response> {
  fields.forbid("extract", "Select values instead.");
  const { limit, offset } = readPage(fields);
  const isIndexOrder =
    (fields.string("sort_by") ?? "created_at") === "created_at" &&
    fields.string("sort_order") !== "asc" &&
    !fields.value("ids");
  const found = await take(matchingThreads(call, fields), isIndexOrder ? offset + limit + 1 : undefined);
  const needsState = fields.strings("select")?.some((name) => name === "values" || name === "interrupts") ?? true;
  const sortable = found.map((thread) => ({ ...toThreadSummary(call, thread), thread }));
  const page: object[] = [];
  for (const { thread, ...summary } of sortAndSlice(sortable, fields))
    page.push(needsState ? await toWireThread(call, thread) : summary);
  return pageResponse(page, found.length, fields);
}

async function* matchingThreads(call: ApiCall, fields: RequestFields): AsyncGenerator<ThreadView, void> {
  const query = {
    ids: fields.ids("ids"),
    status: fields.oneOf("status", threadStatuses),
    metadata: fields.object("metadata") ?? {},
    values: fields.object("values"),
    ...readPage(fields),
  };
  const filter = await call.auth.authorize("threads:search", query);
  const { ids, status, metadata, values } = query;
  const indexed = { metadata: { ...metadata, ...equalityConditions(filter) }, statuses: status && [status] };
  const readIndexPage = async (after: string | undefined) => {
    const { threads, next } = await call.data.searchThreads({
      ...indexed,
      after,
      limit: after ? 200 : Math.min(200, query.offset + query.limit + 1),
    });
    return [threads, next] as const;
  };
  for await (const thread of ids?.length ? threadsById(call, ids) : scanPages(readIndexPage)) {
    if (thread.metadata[temporaryKey] || !mayAddress(call, toPublicId(call, thread.threadId))) continue;
    if (status && thread.status !== status) continue;
    if (!matchesFilter(thread.metadata, filter) || !hasEntries(thread.metadata, metadata)) continue;
    if (!values || hasEntries((await readWireState(call, thread)).values, values)) yield thread;
  }
}

async function* threadsById(call: ApiCall, ids: readonly string[]): AsyncGenerator<ThreadView, void> {
  for (const id of ids) {
    const thread = await findThread(call, id, {});
    if (thread) yield thread;
  }
}
