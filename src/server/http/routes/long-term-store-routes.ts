/** The HTTP routes for the items of the long-term store. */
import type { Hono } from "hono";
import { AgentmaticError } from "../../../errors.ts";
import type {
  ItemRequest,
  ListNamespacesRequest,
  PutItemRequest,
  SearchItemsRequest,
} from "../../../run/api/thread-search-and-store-api.ts";
import { queryOf, queryValues, type RunsContext, type RunsEnv, resolveContext } from "../parse-run-options.ts";
import { readBody } from "../request-body.ts";

const putFields = [
  "tenant",
  "user",
  "zone",
  "namespace",
  "key",
  "value",
  "ttlMs",
  "ifUpdatedAtMs",
  "embedding",
  "extraEmbeddings",
  "keepEmbedding",
  "reembed",
  "context",
] as const;
const itemPageFields = ["tenant", "user", "zone", "context", "prefix", "limit", "offset"] as const;

export function addLongTermStoreRoutes(app: Hono<RunsEnv>): void {
  app.get("/store/items", async (c) => {
    const item = await c.var.runs.getItem(parseItemAddress(c));
    if (!item) throw new AgentmaticError("NotFound", "The item does not exist or has expired.");
    return c.json(item);
  });
  app.put("/store/items", async (c) => {
    const body = await readBody<PutItemRequest>(c.req.raw, putFields);
    await c.var.runs.putItem({ ...(body as PutItemRequest), context: resolveContext(c, body.context) });
    return c.body(null, 204);
  });
  app.delete("/store/items", async (c) => {
    await c.var.runs.deleteItem(parseItemAddress(c));
    return c.body(null, 204);
  });
  app.post("/store/items/search", async (c) => {
    const body = await readBody<SearchItemsRequest>(c.req.raw, [...itemPageFields, "filter", "embedding"]);
    return c.json({ items: await c.var.runs.searchItems(body) });
  });
  app.post("/store/namespaces", async (c) => {
    const body = await readBody<ListNamespacesRequest>(c.req.raw, [...itemPageFields, "suffix", "maxDepth"]);
    return c.json({ namespaces: await c.var.runs.listNamespaces(body) });
  });
}

/** Reads `?namespace=users&namespace=ada&key=theme`. */
function parseItemAddress(c: RunsContext): ItemRequest {
  const { key = "", tenant, user, zone } = queryOf(c);
  return { namespace: queryValues(c, "namespace") ?? [], key, tenant, user, zone };
}
