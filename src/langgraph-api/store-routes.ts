/** The long-term store. Items have no metadata, so authorization handlers check or rewrite `value.namespace`. */
import { Hono } from "hono";
import { AgentmaticError, invalid } from "../errors.ts";
import { LongTermStore } from "../long-term-store/long-term-store.ts";
import type { ItemsApi, StoreItem } from "../run/api/thread-search-and-store-api.ts";
import { overrideMethods } from "../util/override-methods.ts";
import { toTimestamp } from "./iso-timestamp.ts";
import type { ApiCall, ApiEnv } from "./request/api-call-context.ts";
import type { AuthUser } from "./request/authorizer.ts";
import type { AuthFilter } from "./request/metadata-filters.ts";
import { readPage } from "./request/paging.ts";
import { type RequestFields, readFields } from "./request/request-fields.ts";

export function storeRoutes(): Hono<ApiEnv> {
  const app = new Hono<ApiEnv>().basePath("/store");
  app.put("/items", async (c) => {
    const fields = await readFields(c.req.raw);
    const item = {
      namespace: readNamespace(fields, "namespace"),
      key: fields.requiredString("key"),
      value: fields.nested("value").json,
    };
    const ttlMinutes = fields.number("ttl");
    const index = fields.value("index") === false ? false : fields.strings("index");
    const store = await authorizeStore(c.var.call, "put", item);
    await store.put(item.namespace, item.key, item.value, {
      index,
      ttlMs: ttlMinutes && Math.ceil(ttlMinutes * 60_000),
    });
    return c.body(null, 204);
  });
  app.get("/items", async (c) => {
    const address = { namespace: c.req.query("namespace")?.split(".") ?? [], key: c.req.query("key") ?? "" };
    const store = await authorizeStore(c.var.call, "get", address);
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
    const store = await authorizeStore(c.var.call, "search", request);
    const { namespace, filter, query, limit, offset } = request;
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

async function authorizeStore(
  { auth, data, context, zone, storeIndex, checkRegion }: ApiCall,
  action: string,
  value: { readonly namespace: readonly string[] },
): Promise<LongTermStore> {
  const requested = JSON.stringify(value.namespace);
  const filter = await auth.authorize(`store:${action}`, value);
  if (JSON.stringify(value.namespace) === requested) checkNamespaceOwner(value.namespace, filter, auth.user);
  const items = overrideMethods<ItemsApi>(data, { putItem: (request) => data.putItem({ ...request, context }) });
  return new LongTermStore(items, { zone: zone || undefined, index: storeIndex, checkRegion });
}

/** If the handler returned a filter, requires the user's identity in the namespace. LangGraph ignores filters for items. */
function checkNamespaceOwner(namespace: readonly string[], filter: AuthFilter, user: AuthUser | undefined): void {
  if (Object.keys(filter).length === 0 || namespace.some((label) => label === user?.identity && label !== "*")) return;
  const message = `The namespace must contain the user's identity. To allow others, add a "store" handler that returns true.`;
  throw new AgentmaticError("PermissionDenied", message);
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
