/** The long-term store. Authorization handlers check or rewrite `value.namespace`, or return a filter for the items. */

import { Hono } from "hono";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { withMiddleware } from "../../../run/api/middleware.ts";
import type { ItemOrigin, ItemScope, StoreItem } from "../../../run/api/thread-search-and-store-api.ts";
import { memoryUserOf } from "../../../run/owner.ts";
import { hasNoWriterExcept } from "../../../storage/long-term-store/item-summary.ts";
import { LongTermStore } from "../../../storage/long-term-store/long-term-store.ts";
import { toTimestamp } from "../iso-timestamp.ts";
import type { ApiCall, ApiEnv } from "../request/api-call-context.ts";
import type { Authorizer } from "../request/authorizer.ts";
import { type AuthFilter, createSummaryFilter, matchesFilter } from "../request/metadata-filters.ts";
import { readPage } from "../request/paging.ts";
import { type RequestFields, readFields, readQuery } from "../request/request-fields.ts";

export function storeRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/store");
  app.put("/items", async (c) => {
    const fields = await readFields(c.req.raw);
    const item = {
      namespace: readNamespace(fields, "namespace"),
      key: fields.requiredString("key"),
      value: fields.nested("value").json,
    };
    const ttlMs = fields.minutesAsMs("ttl") ?? (fields.json.ttl === null ? undefined : c.var.call.storeTtl?.ttlMs);
    const index = fields.value("index") === false ? false : fields.strings("index");
    const store = await authorizeStore(c.var.call, "put", item);
    await store.put(item.namespace, item.key, item.value, {
      index,
      ttlMs,
    });
    return c.body(null, 204);
  });
  app.get("/items", async (c) => {
    const address = { namespace: c.req.query("namespace")?.split(".") ?? [], key: c.req.query("key") ?? "" };
    const store = await authorizeStore(c.var.call, "get", address, readQuery(c.req.raw).boolean("refresh_ttl"));
    const item = await store.get(address.namespace, address.key);
    return Response.json(item && toWireItem(item));
  });
  app.delete("/items", async (c) => {
    const fields = await readFields(c.req.raw);
    const address = { namespace: readNamespace(fields, "namespace"), key: fields.requiredString("key") };
    const store = await authorizeStore(c.var.call, "delete", address);
    await store.delete(address.namespace, address.key);
    return c.body(null, 204);
  });
  app.post("/items/search", async (c) => {
    const fields = await readFields(c.req.raw);
    const request = {
      namespace: fields.strings("namespace_prefix") ?? [],
      filter: fields.object("filter"),
      query: fields.string("query"),
      ...readPage(fields),
    };
    const store = await authorizeStore(c.var.call, "search", request, fields.boolean("refresh_ttl"));
    const { namespace, filter, limit, offset } = request;
    // LangGraph's stores ignore the query if they have no index.
    const query = store.hasIndex ? request.query : undefined;
    return Response.json({ items: (await store.search(namespace, { filter, query, limit, offset })).map(toWireItem) });
  });
  app.post("/namespaces", async (c) => {
    const fields = await readFields(c.req.raw);
    const request = {
      namespace: fields.strings("prefix") ?? [],
      suffix: fields.strings("suffix"),
      max_depth: fields.integer("max_depth", 1),
      ...readPage(fields, 100),
    };
    const store = await authorizeStore(c.var.call, "list_namespaces", request);
    const { namespace: prefix, suffix, max_depth: maxDepth, limit, offset } = request;
    return Response.json({ namespaces: await store.listNamespaces({ prefix, suffix, maxDepth, limit, offset }) });
  });
  return app;
}

type ItemContent = Pick<StoreItem, "namespace" | "key" | "value">;

/** How a filter applies to the shared items of the requested namespace. */
type NamespaceAccess = "own" | "filtered" | "denied";

async function authorizeStore(
  { auth, data, context, zone, storeIndex, storeTtl, checkRegion }: ApiCall,
  action: string,
  request: Pick<ItemContent, "namespace"> | ItemContent,
  refreshTtl: boolean | undefined = storeTtl?.refreshOnRead,
): Promise<LongTermStore> {
  const requested = JSON.stringify(request.namespace);
  const filter = await auth.authorize(`store:${action}`, request);
  const identity = auth.user?.identity;
  const user = memoryUserOf(context);
  const access =
    JSON.stringify(request.namespace) === requested ? namespaceAccess(auth, action, request.namespace) : "own";
  const accepts = Object.keys(filter).length > 0 ? createItemCheck(filter, access, identity) : undefined;
  if (accepts && access === "denied" && !user) {
    const message = `The namespace must contain the user's identity. To allow others, add a "store" handler.`;
    throw new AgentmaticError("PermissionDenied", message);
  }
  if (accepts && "value" in request && !accepts(request, { isPrivate: user !== undefined, writers: [] }))
    throw new AgentmaticError(
      "PermissionDenied",
      "The item's value does not match the authorization handler's filter.",
    );
  const mayAccept = accepts && createSummaryCheck(filter, access, identity);
  const scope = { context, accepts, mayAccept, protectsShared: context.memoryScope === undefined };
  const items = withMiddleware(data, { request: (call) => ({ ...call.request, ...scope }) });
  // The index may be a class instance, so it is not spread.
  const index = storeIndex && {
    embed: storeIndex.embed.bind(storeIndex),
    fields: storeIndex.fields,
    region: storeIndex.region,
    separateFields: storeIndex.separateFields ?? true,
  };
  return new LongTermStore(items, { zone: zone || undefined, user, index, refreshTtl, checkRegion });
}

/** A catch-all filter is written for threads. It must not let a user add items to the namespace of another. */
function namespaceAccess(auth: Authorizer, action: string, namespace: readonly string[]): NamespaceAccess {
  if (namespace.some((label) => label === auth.user?.identity && label !== "*")) return "own";
  return auth.hasOwnHandler?.(`store:${action}`) ? "filtered" : "denied";
}

/**
 * Like LangGraph's server, matches the filter against an item's value, `namespace` and `key`. A user's own item may lack
 * the filter's fields, because graphs do not add them.
 */
function createItemCheck(
  filter: AuthFilter,
  access: NamespaceAccess,
  identity: string | undefined,
): (item: ItemContent, origin: ItemOrigin) => boolean {
  return ({ namespace, key, value }, { isPrivate, writers }) => {
    if (!isPrivate && access === "denied") return false;
    const fields = { ...value, namespace, key };
    const isOwn = isPrivate || (access === "own" && writers.every((writer) => writer === identity));
    const applicable = Object.entries(filter).filter(([name]) => !isOwn || Object.hasOwn(fields, name));
    return matchesFilter(fields, Object.fromEntries(applicable));
  };
}

/** Passes every shared item that `createItemCheck` would accept. */
function createSummaryCheck(filter: AuthFilter, access: NamespaceAccess, identity = ""): ItemScope["mayAccept"] {
  const mayMatch = createSummaryFilter(filter);
  return (summary) =>
    access !== "denied" && mayMatch(summary, access === "own" && hasNoWriterExcept(summary, identity));
}

function readNamespace(fields: RequestFields, name: string): string[] {
  const labels = fields.strings(name) ?? [];
  if (labels.some((label) => label.includes(".")))
    throw invalid(name, "must not contain periods, which separate labels in URLs");
  return labels;
}

function toWireItem({ namespace, key, value, score, createdAtMs, updatedAtMs }: StoreItem): object {
  return { namespace, key, value, score, created_at: toTimestamp(createdAtMs), updated_at: toTimestamp(updatedAtMs) };
}
