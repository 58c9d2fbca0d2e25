/** The HTTP routes that manage schedules. */
import type { Hono } from "hono";
import { invalid } from "../../../errors.ts";
import type { RunScheduleOptions, ScheduleRequest } from "../../../run/api/runs-api.ts";
import { checkOptions, type RunsEnv, submitFields } from "../parse-run-options.ts";
import { checkNestedObject, readBody } from "../request-body.ts";

export function addScheduleRoutes(app: Hono<RunsEnv>): void {
  app.get("/schedules", async (c) => c.json({ schedules: await c.var.runs.schedules() }));
  app.put("/schedules/:id", async (c) => {
    const body = await readBody<ScheduleRequest>(c.req.raw, ["cron", "timeZone", "atMs", "overlap", "run"]);
    if (!body.run) throw invalid("run", "is required: an object with the graph to run");
    checkNestedObject("run", body.run, submitFields);
    checkOptions(body.run, "run.");
    const run = { ...body.run, context: { ...body.run.context, ...c.get("known") } };
    return c.json(await c.var.runs.putSchedule({ ...body, run, scheduleId: c.req.param("id") }));
  });
  app.post("/schedules/:id/pause", async (c) => {
    await c.var.runs.pauseSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
  app.post("/schedules/:id/resume", async (c) => {
    await c.var.runs.resumeSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
  app.post("/schedules/:id/run", async (c) => {
    const { idempotencyKey } = await readBody<RunScheduleOptions>(c.req.raw, ["idempotencyKey"]);
    return c.json(
      await c.var.runs.runSchedule(c.req.param("id"), idempotencyKey === undefined ? undefined : { idempotencyKey }),
    );
  });
  app.delete("/schedules/:id", async (c) => {
    await c.var.runs.deleteSchedule(c.req.param("id"));
    return c.body(null, 204);
  });
}
