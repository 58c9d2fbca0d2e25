/** Two events, and the jobs that listen to them. */
import { event, type Workflow, workflow } from "agentmatic";
import { z } from "zod";

export const purchased = event("purchased", z.object({ session: z.string(), plan: z.string(), attempt: z.number() }));
export const uninstalled = event("uninstalled", z.object({}));

/** The vendor may repeat a purchase with small changes, and its session still gets one receipt. */
export const receipt = workflow(
  { name: "receipt", on: purchased, runId: ({ session }) => session },
  ({ session }, ctx) => ctx.task("send", () => console.log(`${ctx.tenant}: sent the receipt for ${session}`)),
);

export const setUp = workflow(
  { name: "set-up", on: { event: purchased, when: ({ plan }) => plan === "team" }, runId: ({ session }) => session },
  (_, ctx) => ctx.submit(sync, 1),
);

/** Submits its own next page for ever, until its tenant uninstalls. */
export const sync: Workflow<number, void> = workflow(
  { name: "sync", cancelOn: uninstalled },
  async (page: number, ctx) => {
    await ctx.task("fetch", () => console.log(`${ctx.tenant}: fetched page ${page}`));
    await ctx.submit(sync, page + 1, { delayMs: 200 });
  },
);
