import { workflow } from "agentmatic";
import { z } from "zod";

/** Runs every morning while the app is up. `app.graphs.dailyReport.submit({ to })` starts it at any other time. */
export const dailyReport = workflow(
  {
    name: "daily-report",
    input: z.object({ to: z.email().default("staff@example.com") }),
    schedule: { cron: "0 7 * * *", timeZone: "UTC" },
    // A task that throws is tried again after a growing delay, also across a restart.
    taskDefaults: { retryPolicy: { maxAttempts: 5, initialInterval: 200 } },
  },
  async ({ to }, ctx) => {
    // A task's result is stored, so this query is not repeated after a crash.
    const refunds = await ctx.task("count refunds", () => 3);
    const attempts = await ctx.task("send email", () => {
      // Call your mail API here, with `ctx.idempotencyUuid` as its key. This stand-in fails once, so that the console shows a retry.
      if (ctx.retryAttempt === 1) throw new Error("The mail server is busy");
      return ctx.retryAttempt;
    });
    return { to, refunds, attempts };
  },
);
