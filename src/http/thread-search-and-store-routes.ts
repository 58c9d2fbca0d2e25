/** The HTTP routes for thread records, search and the long-term store. */
import { type Context, Hono } from "hono";
import { AgentmaticError } from "../errors.ts";
import type { CallerContext } from "../run/request/normalize-run-context.ts";
import type { SignalRequest } from "../run/request/signal-request.ts";
import type {
  CreateThreadRequest,
  DataApi,
  ItemRequest,
  ListNamespacesRequest,
  PatchThreadRequest,
  PutItemRequest,
  SearchItemsRequest,
  SearchRunsRequest,
  SearchThreadsRequest,
} from "../run/thread-search-and-store-api.ts";
import { checkNestedObject, readBody } from "./request-body.ts";

interface DataEnv {
  Variables: { known: CallerContext };
}

const searchFields = [
  "graph",
  "statuses",
  "tenant",
  "threadId",
  "metadata",
  "sinceMs",
  "untilMs",
  "after",
  "limit",
] as const;
const putFields = [
  "tenant",
  "zone",
  "namespace",
  "key",
  "value",
  "ttlMs",
  "ifUpdatedAtMs",
  "embedding",
  "context",
] as const;
const itemPageFields = ["tenant", "zone", "prefix", "limit", "offset"] as const;

export function dataRoutes(data: DataApi): Hono<DataEnv> {
  const app = new Hono<DataEnv>();
  app.post("/runs/search", async (c) => {
    return c.json(await data.searchRuns(await readBody<SearchRunsRequest>(c.req.raw, searchFields)));
  });
  app.post("/threads/search", async (c) => {
    return c.json(await data.searchThreads(await readBody<SearchThreadsRequest>(c.req.raw, searchFields)));
  });

  app.post("/threads", async (c) => {
    const body = await readBody<CreateThreadRequest>(c.req.raw, ["threadId", "metadata", "ifExists", "context"]);
    return c.json(await data.createThread({ ...body, context: resolveContext(c, body.context) }), 201);
  });
  app.get("/threads/:id", async (c) => c.json(await data.getThread({ threadId: c.req.param("id") })));
  app.patch("/threads/:id", async (c) => {
    const { metadata = {} } = await readBody<PatchThreadRequest>(c.req.raw, ["metadata"]);
    return c.json(await data.patchThread({ threadId: c.req.param("id"), metadata }));
  });
  app.delete("/threads/:id", async (c) => {
    await data.deleteThread({ threadId: c.req.param("id") });
    return c.body(null, 204);
  });
  app.post("/threads/:id/signals", async (c) => {
    const body = await readBody<SignalRequest>(c.req.raw, ["name", "payload", "idempotencyKey", "context"]);
    const request = { name: "", ...body, threadId: c.req.param("id"), context: resolveContext(c, body.context) };
    return c.json(await data.signal(request), 202);
  });

  app.get("/store/items", async (c) => {
    const item = await data.getItem(parseItemAddress(c));
    if (!item) throw new AgentmaticError("NotFound", "The item does not exist or has expired.");
    return c.json(item);
  });
  app.put("/store/items", async (c) => {
    const body = await readBody<PutItemRequest>(c.req.raw, putFields);
    await data.putItem({ ...(body as PutItemRequest), context: resolveContext(c, body.context) });
    return c.body(null, 204);
  });
  app.delete("/store/items", async (c) => {
    await data.deleteItem(parseItemAddress(c));
    return c.body(null, 204);
  });
  app.post("/store/items/search", async (c) => {
    const body = await readBody<SearchItemsRequest>(c.req.raw, [...itemPageFields, "filter", "embedding"]);
    return c.json({ items: await data.searchItems(body) });
  });
  app.post("/store/namespaces", async (c) => {
    const body = await readBody<ListNamespacesRequest>(c.req.raw, [...itemPageFields, "suffix", "maxDepth"]);
    return c.json({ namespaces: await data.listNamespaces(body) });
  });
  return app;
}

/** Reads `?namespace=users&namespace=ada&key=theme`. */
function parseItemAddress({ req }: Context<DataEnv>): ItemRequest {
  const { key = "", tenant, zone } = req.query();
  return { namespace: req.queries("namespace") ?? [], key, tenant, zone };
}

function resolveContext(c: Context<DataEnv>, requested: CallerContext | undefined): CallerContext {
  checkNestedObject("context", requested, ["caller", "residency"]);
  return { ...requested, ...c.get("known") };
}
