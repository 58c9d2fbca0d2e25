/** The graphs of `run-log.test.ts`, for a worker in its own process. */
import { Annotation, START, StateGraph, workflow } from "../../../src/mod.ts";

const retryPolicy = { maxAttempts: 2, initialInterval: 20, retryOn: () => true, logWarning: false };

/** Its first worker never finishes the import. */
export const sync = workflow("sync", async (account: string, ctx) => {
  ctx.log.info("Syncing", { account });
  await ctx.task({ name: "fetch", retryPolicy }, () => {
    if (ctx.retryAttempt > 1) return ctx.log.info("Fetched the rows", { rows: 120 });
    ctx.log.error("The vendor answered <b>503</b>", { url: `https://vendor.example/${"long-path/".repeat(14)}` });
    throw new Error("The vendor is down");
  });
  ctx.log.info("Starting the import");
  await ctx.task("import", () => {
    ctx.log.warn(`Importing on worker ${ctx.attempt}`);
    return ctx.attempt === 1 ? new Promise(() => {}) : "imported";
  });
  ctx.log.info(`The operator said ${ctx.interrupt("Publish?")}`);
});

export const report = new StateGraph({ pages: Annotation<number>() })
  .addNode("render", async ({ pages = 0 }, ctx) => {
    for (let page = 1; page <= pages; page++) ctx.log.info(`Rendered page ${page}`);
    await ctx.task("upload", () => ctx.log.warn("The bucket is slow"));
  })
  .addEdge(START, "render")
  .compile({ name: "report" });
