/** Two workflows with keys that share one limit. Their tasks append to the file in the job, which all processes share. */
import { appendFileSync } from "node:fs";
import process from "node:process";
import { type WorkflowContext, workflow } from "../../../src/mod.ts";

export interface LineJob {
  readonly graph: "sync" | "audit";
  readonly runId: string;
  readonly account: string;
  readonly pauses: boolean;
  readonly logFile: string;
}

export interface LineEvent {
  readonly event: "begin" | "end";
  readonly runId: string;
  readonly pid: number;
}

export const vendorLimit = 2;

async function body({ logFile, pauses }: LineJob, ctx: WorkflowContext<LineJob>): Promise<void> {
  const note = (event: LineEvent["event"]) =>
    ctx.task(event, () =>
      appendFileSync(logFile, `${JSON.stringify({ event, runId: ctx.runId, pid: process.pid })}\n`),
    );
  await note("begin");
  await ctx.sleep(pauses ? 1_000 : 100, { id: "work" });
  await note("end");
}

const options = { key: (job: LineJob) => job.account, concurrency: { name: "vendor", limit: vendorLimit } };
export const sync = workflow({ name: "sync", ...options }, body);
export const audit = workflow({ name: "audit", ...options }, body);
