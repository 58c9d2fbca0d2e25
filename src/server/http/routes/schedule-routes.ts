/** The HTTP routes that manage schedules. */
import type { Hono } from "hono";
import { invalid } from "../../../errors.ts";
import { withMiddleware } from "../../../run/api/middleware.ts";
import type { RunsApi, ScheduleRequest } from "../../../run/api/runs-api.ts";
import { readProperty } from "../../../util/read-property.ts";
import { checkOptions, type RunsEnv, submitFields } from "../parse-run-options.ts";
import { checkNestedObject, readBody, readJson } from "../request-body.ts";

export function addScheduleRoutes(app: Hono<RunsEnv>, runs: RunsApi): void {
  const { pauseSchedule, resumeSchedule, runSchedule } = withMiddleware(runs, {});
  app.get("/schedules", async (c) => c.json({ schedules: await runs.schedules() }));
  app.put("/schedules/:id", async (c) => {
    const body = await readBody<ScheduleRequest>(c.req.raw, ["cron", "timeZone", "atMs", "overlap", "run"]);
    if (!body.run) throw invalid("run", "is required: an object with the graph to run");
    checkNestedObject("run", body.run, submitFields);
    checkOptions(body.run, "run.");
    const run = { ...body.run, context: { ...body.run.context, ...c.get("known") } };
    return c.json(await runs.putSchedule({ ...body, run, scheduleId: c.req.param("id") }));
  });
  app.post("/schedules/:id/pause", async (c) => {
    await pauseSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
  app.post("/schedules/:id/resume", async (c) => {
    await resumeSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
  app.post("/schedules/:id/run", async (c) => {
    // The body is optional.
    const idempotencyKey = readProperty(await readJson(c.req.raw).catch(() => undefined), "idempotencyKey") as
      | string
      | undefined;
    return c.json(await runSchedule(c.req.param("id"), idempotencyKey === undefined ? undefined : { idempotencyKey }));
  });
  app.delete("/schedules/:id", async (c) => {
    await runs.deleteSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
}
