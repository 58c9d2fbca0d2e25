import { z } from "zod";
import { event, type Workflow, workflow } from "../../../src/mod.ts";

export const purchased = event("purchased", z.object({ session: z.string(), attempt: z.number() }));
export const uninstalled = event("uninstalled", z.object({}));
export const receipt = workflow(
  { name: "receipt", on: purchased, runId: ({ session }) => session },
  ({ attempt }, ctx) => [ctx.tenant, attempt],
);
export const sync: Workflow<number, void> = workflow(
  { name: "sync", cancelOn: uninstalled },
  async (page: number, ctx) => {
    await ctx.task("fetch", () => page);
    await ctx.submit(sync, page + 1);
  },
);
