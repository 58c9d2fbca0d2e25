/** The HTTP routes that search runs, their children and threads. */
import type { Hono } from "hono";
import type { ChildOutcome } from "../../../run/api/child-runs-api.ts";
import type { RunStatsRequest } from "../../../run/api/run-stats-api.ts";
import type { SearchRunsRequest, SearchThreadsRequest } from "../../../run/api/thread-search-and-store-api.ts";
import { queryOf, queryValues, type RunsEnv } from "../parse-run-options.ts";
import { parseQueryBoolean, parseQueryInteger, readBody } from "../request-body.ts";

const searchFields = [
  "graph",
  "statuses",
  "tenant",
  "threadId",
  "metadata",
  "metadataText",
  "sinceMs",
  "untilMs",
  "after",
  "limit",
] as const;

const runSearchFields = [
  ...searchFields,
  "excludeChildren",
  "user",
  "waitingFor",
  "endedSinceMs",
  "endedUntilMs",
  "errorGroup",
  "holdsLine",
  "waitsInLine",
] as const;
const statsFields = ["graph", "tenant", "sinceMs", "untilMs", "intervals"] as const;

export function addSearchRoutes(app: Hono<RunsEnv>): void {
  app.post("/runs/search", async (c) => {
    return c.json(await c.var.runs.searchRuns(await readBody<SearchRunsRequest>(c.req.raw, runSearchFields)));
  });
  app.post("/runs/stats", async (c) => {
    return c.json(await c.var.runs.getStats(await readBody<RunStatsRequest>(c.req.raw, statsFields)));
  });
  app.get("/runs/:id/children", async (c) => {
    const { submitted, cancelled, after, limit } = queryOf(c);
    const statuses = queryValues(c, "status") as ChildOutcome[] | undefined;
    return c.json(
      await c.var.runs.listChildren({
        runId: c.req.param("id"),
        submitted: parseQueryBoolean("submitted", submitted),
        cancelled: parseQueryBoolean("cancelled", cancelled),
        statuses,
        after,
        limit: parseQueryInteger("limit", limit),
      }),
    );
  });
  app.post("/threads/search", async (c) => {
    return c.json(
      await c.var.runs.searchThreads(
        await readBody<SearchThreadsRequest>(c.req.raw, [...searchFields, "inbox", "excludeChildren"]),
      ),
    );
  });
}
