/** The HTTP routes that search runs and threads. */
import type { Hono } from "hono";
import type { DataApi, SearchRunsRequest, SearchThreadsRequest } from "../../run/api/thread-search-and-store-api.ts";
import type { RunsEnv } from "../parse-run-options.ts";
import { readBody } from "../request-body.ts";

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

export function addSearchRoutes(app: Hono<RunsEnv>, data: DataApi): void {
  app.post("/runs/search", async (c) => {
    return c.json(await data.searchRuns(await readBody<SearchRunsRequest>(c.req.raw, searchFields)));
  });
  app.post("/threads/search", async (c) => {
    return c.json(await data.searchThreads(await readBody<SearchThreadsRequest>(c.req.raw, searchFields)));
  });
}
