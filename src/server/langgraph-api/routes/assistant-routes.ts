import { type Handler, Hono } from "hono";
import { AgentmaticError } from "../../../errors.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { omitUndefined } from "../../http/request-body.ts";
import {
  type Assistant,
  type AssistantRecord,
  authorizeAssistant,
  defaultAssistant,
  findAssistant,
  listAssistants,
  requireGraph,
  resolveAssistantId,
} from "../assistants/assistant-records.ts";
import { type GraphInspector, inspectPlan } from "../graphs/served-graph-inspector.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import { ignoreDenied, ignoreNotFound, notFound } from "../request/api-errors.ts";
import { withAuthUser } from "../request/authorizer.ts";
import { equalityConditions, hasEntries, matchesFilter } from "../request/metadata-filters.ts";
import { countMatches, readPage, sortedPageResponse } from "../request/paging.ts";
import { RequestFields, readFields, readQuery } from "../request/request-fields.ts";
import { mayAddress, toPublicId } from "../request/zone-prefixed-ids.ts";
import { authorizeThread, deleteThread } from "../thread-records/thread-access.ts";

const maxVersions = 100;
/** Leaves room for the current version within the size limit of a store item. */
const maxHistoryChars = 250_000;

export function assistantRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/assistants");
  app.post("/", async (c) => {
    const fields = await readFields(c.req.raw);
    return Response.json(await retryOnConflict(() => createAssistant(c.var.call, fields)));
  });
  app.post("/search", async (c) => {
    const fields = await readFields(c.req.raw);
    return await sortedPageResponse(() => searchAssistants(c.var.call, fields), "assistant_id", fields);
  });
  app.post("/count", async (c) =>
    Response.json(await countMatches(searchAssistants(c.var.call, await readFields(c.req.raw)))),
  );
  app.get("/:id", async (c) => Response.json((await authorizeAssistant(c.var.call, c.req.param("id"))).current));
  app.patch("/:id", updateRoute(addVersion));
  app.delete("/:id", async (c) => {
    const { current } = await authorizeAssistant(c.var.call, c.req.param("id"), "delete");
    if (readQuery(c.req.raw).value("delete_threads")) await deleteThreadsOf(c.var.call, current);
    await c.var.call.records.delete("assistants", current.assistant_id);
    return c.body(null, 204);
  });
  app.post("/:id/versions", async (c) => {
    const fields = await readFields(c.req.raw);
    const { limit, offset } = readPage(fields);
    const { versions } = await authorizeAssistant(c.var.call, c.req.param("id"));
    const matching = versions.filter(({ metadata }) => hasEntries(metadata, fields.object("metadata")));
    return Response.json(matching.slice(offset, offset + limit));
  });
  app.post("/:id/latest", updateRoute(selectVersion));
  app.get("/:id/graph", async (c) => {
    const xray = readQuery(c.req.raw).value("xray");
    const [, graph] = await inspectAssistant(c.var.call, c.req.param("id"));
    return Response.json(await graph.draw(typeof xray === "number" ? xray : xray === true));
  });
  app.get("/:id/schemas", async (c) =>
    Response.json(await describeSchemas(...(await inspectAssistant(c.var.call, c.req.param("id"))))),
  );
  app.get("/:id/subgraphs/:namespace?", async (c) => {
    const { id, namespace } = c.req.param();
    const [graphId, graph] = await inspectAssistant(c.var.call, id);
    const found: [string, object][] = [];
    for await (const [path, subgraph] of walkSubgraphs(graph, Boolean(readQuery(c.req.raw).value("recurse"))))
      if (!namespace || path === namespace) found.push([path, await describeSchemas(graphId, subgraph)]);
    return Response.json(Object.fromEntries(found));
  });
  return app;
}

/** Skips the threads that the user may not delete. */
async function deleteThreadsOf(call: ApiCall, { assistant_id }: Assistant): Promise<void> {
  const filter = await call.auth.authorize("threads:search", { metadata: { assistant_id } });
  const metadata = { ...equalityConditions(filter), assistant_id };
  let after: string | undefined;
  do {
    const page = await call.data.searchThreads({ metadata, after });
    for (const thread of page.threads) {
      const id = toPublicId(call, thread.threadId);
      if (!mayAddress(call, id) || !matchesFilter(thread.metadata, filter)) continue;
      if (await authorizeThread(call, id, "delete").catch(ignoreDenied)) await deleteThread(call, thread);
    }
    after = page.next;
  } while (after !== undefined);
}

function readSettings(fields: RequestFields): Partial<Assistant> {
  return omitUndefined({
    graph_id: fields.string("graph_id"),
    name: fields.string("name"),
    description: fields.string("description"),
    config: fields.object("config"),
    context: fields.object("context"),
    metadata: fields.object("metadata") ?? {},
  });
}

async function createAssistant(call: ApiCall, fields: RequestFields): Promise<Assistant> {
  const graphId = fields.requiredString("graph_id");
  const id = fields.string("assistant_id") ?? crypto.randomUUID();
  const request = {
    ...readSettings(fields),
    assistant_id: id,
    if_exists: fields.oneOf("if_exists", ["raise", "do_nothing"]),
  };
  const filter = await call.auth.authorize("assistants:create", request);
  const { if_exists, ...settings } = request;
  requireGraph(call, graphId);
  const existing = (await findAssistant(call, id))?.current;
  if (existing && if_exists === "do_nothing" && matchesFilter(existing.metadata, filter)) {
    // The response contains the assistant's config, so the permission to create assistants is not enough.
    if (await authorizeAssistant(call, id).catch(ignoreNotFound)) return existing;
  }
  if (existing) throw new AgentmaticError("AlreadyExists", `Assistant ${id} already exists. Choose another ID.`);
  const now = toTimestamp(call.ports.clock.wallMs());
  const current = { ...defaultAssistant(graphId), name: "Untitled", ...settings, created_at: now, updated_at: now };
  await call.records.put("assistants", id, { current, versions: [current] }, { ifUpdatedAtMs: 0 });
  return current;
}

type AssistantUpdate = (call: ApiCall, id: string, fields: RequestFields) => Promise<AssistantRecord>;

function updateRoute(update: AssistantUpdate): Handler<ApiEnv, "/:id"> {
  return async ({ req, var: { call } }) => {
    const id = resolveAssistantId(call, req.param("id"));
    const fields = await readFields(req.raw);
    const { current } = await call.records.update("assistants", id, () => update(call, id, fields));
    return Response.json(current);
  };
}

async function selectVersion(call: ApiCall, id: string, fields: RequestFields): Promise<AssistantRecord> {
  const version = fields.integer("version");
  const { versions } = await authorizeAssistant(call, id, "update", { version });
  const current = versions.find((assistant) => assistant.version === version);
  if (!current) throw notFound("Version", String(version));
  return { current, versions };
}

async function addVersion(call: ApiCall, id: string, fields: RequestFields): Promise<AssistantRecord> {
  const changes = readSettings(fields);
  const previous = await authorizeAssistant(call, id, "update", changes);
  const current = {
    ...previous.current,
    ...changes,
    metadata: { ...previous.current.metadata, ...changes.metadata },
    version: previous.versions[0]!.version + 1,
    updated_at: toTimestamp(call.ports.clock.wallMs()),
  };
  requireGraph(call, current.graph_id);
  const versions = [current, ...previous.versions].slice(0, maxVersions);
  while (versions.length > 1 && JSON.stringify(versions).length > maxHistoryChars) versions.pop();
  return { current, versions };
}

async function* searchAssistants(call: ApiCall, fields: RequestFields): AsyncGenerator<Assistant, void> {
  const query = { graph_id: fields.string("graph_id"), metadata: fields.object("metadata") ?? {}, ...readPage(fields) };
  const filter = await call.auth.authorize("assistants:search", query);
  const namePart = fields.string("name")?.toLowerCase() ?? "";
  for await (const assistant of listAssistants(call, filter)) {
    const { graph_id, name, metadata } = assistant;
    if (graph_id !== (query.graph_id ?? graph_id) || !name.toLowerCase().includes(namePart)) continue;
    if (hasEntries(metadata, query.metadata)) yield assistant;
  }
}

async function inspectAssistant(call: ApiCall, id: string): Promise<[graphId: string, graph: GraphInspector]> {
  const { graph_id, config } = (await authorizeAssistant(call, id)).current;
  const graph = requireGraph(call, graph_id);
  const configurable = withAuthUser(call.auth, new RequestFields(config, "config").object("configurable"));
  const inspector = (await graph.inspect?.({ configurable })) ?? inspectPlan(graph.plan);
  if (await call.maySeeStructure(graph_id)) return [graph_id, inspector];
  // The schemas are needed to submit the first run.
  const schemas = () => inspector.schemas();
  return [graph_id, { schemas, draw: async () => ({ nodes: [], edges: [] }), subgraphs: async () => [] }];
}

async function describeSchemas(graphId: string, graph: GraphInspector): Promise<object> {
  const { input, output, state, context: listed } = await graph.schemas();
  // AG-UI and CopilotKit send only the keys in `properties`, so an empty list would make them drop every key.
  const { properties, ...unlisted } = listed;
  const context = Object.keys(properties ?? {}).length > 0 ? listed : unlisted;
  return {
    graph_id: graphId,
    input_schema: input,
    output_schema: output,
    state_schema: state,
    config_schema: context,
    context_schema: context,
  };
}

async function* walkSubgraphs(
  graph: GraphInspector,
  recurse: boolean,
  prefix = "",
): AsyncGenerator<[string, GraphInspector], void> {
  for (const [name, subgraph] of await graph.subgraphs()) {
    yield [prefix + name, subgraph];
    if (recurse) yield* walkSubgraphs(subgraph, recurse, `${prefix}${name}|`);
  }
}
