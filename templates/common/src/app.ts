import { env } from "node:process";
import { createApp } from "agentmatic/app";
import { support } from "./agent.ts";
import { dailyReport } from "./daily-report.ts";

/** A deployed server has APP_HOST, or NODE_ENV=production. */
export const isDevelopment = !env.APP_HOST && env.NODE_ENV !== "production";

/** The environment names the store. Runs execute in this process, or on the workers in AGENTMATIC_WORKERS. */
export const app = createApp({
  graphs: { support, dailyReport },
  // An error's message can quote a customer's data.
  logErrors: isDevelopment,
});
