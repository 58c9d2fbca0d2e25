import { Hono } from "hono";
import { AgentmaticError } from "../../../errors.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { temporaryKey } from "../../../run/store/thread-record.ts";
import { updateState } from "../actions/update-state.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { matchesFilter } from "../request/metadata-filters.ts";
import { RequestFields, readFields } from "../request/request-fields.ts";
import { authorizeThread, deleteThread, tryCreateThread } from "../thread-records/thread-access.ts";
import { readTtl, ttlStrategies } from "../thread-records/thread-ttl.ts";
import { countThreads, searchThreads } from "../threads/search-threads.ts";
import { toWireThread } from "../threads/thread-views.ts";

export function threadRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/threads");
  const respond = async (call: ApiCall, thread: ThreadView) => Response.json(await toWireThread(call, thread));
  app.post("/", async (c) => respond(c.var.call, await createThread(c.var.call, await readFields(c.req.raw))));
  app.post("/search", async (c) => searchThreads(c.var.call, await readFields(c.req.raw)));
  app.post("/count", async (c) => Response.json(await countThreads(c.var.call, await readFields(c.req.raw))));
  app.post("/prune", async (c) =>
    Response.json({ pruned_count: await pruneThreads(c.var.call, await readFields(c.req.raw)) }),
  );
  app.get("/:id", async (c) => respond(c.var.call, await authorizeThread(c.var.call, c.req.param("id"))));
  app.on("PATCH", ["/:id", "/:id/state"], async (c) => {
    const { call } = c.var;
    const fields = await readFields(c.req.raw);
    const ttl = readTtl(fields);
    if (ttl) await authorizeThread(call, c.req.param("id")!, "delete");
    const changes = { metadata: fields.object("metadata") ?? {} };
    const { threadId } = await authorizeThread(call, c.req.param("id")!, "update", changes);
    const thread = await call.data.patchThread({ threadId, metadata: { ...changes.metadata, ...ttl } });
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
    await call.runs
      .fork({ threadId: source.threadId, newThreadId: threadId, keepProgress: true })
      .catch(ignoreNotFound);
  } catch (thrown) {
    await call.data.deleteThread({ threadId }).catch(call.onError);
    throw thrown;
  }
  return await call.data.getThread({ threadId });
}

async function createThread(call: ApiCall, fields: RequestFields): Promise<ThreadView> {
  const ttl = readTtl(fields);
  const updates = fields.nestedList("supersteps").flatMap((superstep) => superstep.nestedList("updates"));
  for (const update of updates) update.nested("command").forbid("resume", "A new thread has no interrupt to answer.");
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
  const created = await tryCreateThread(call, id, { ...request.metadata, ...ttl });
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
  const keepsLatest = fields.oneOf("strategy", ttlStrategies) === "keep_latest";
  let count = 0;
  for (const id of fields.ids("thread_ids") ?? []) {
    const thread = await authorizeThread(call, id, "delete").catch(ignoreNotFound);
    if (!thread) continue;
    if (!keepsLatest) await deleteThread(call, thread);
    if (!keepsLatest || (await call.historyOf(thread.threadId).prune())) count++;
  }
  return count;
}
