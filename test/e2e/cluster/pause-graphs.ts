/** One workflow for each kind of pause. Their tasks append to the file in the job, which all processes share. */
import { appendFileSync } from "node:fs";
import { type WorkflowContext, workflow } from "../../../src/mod.ts";

export const pauseKinds = ["sleep", "signal", "timeout", "question", "retry", "child", "delay", "cancelled"] as const;

export interface PauseJob {
  readonly kind: (typeof pauseKinds)[number] | "held";
  readonly logFile: string;
  /** How long a timed pause lasts. */
  readonly pauseMs: number;
}

function note({ kind, logFile }: PauseJob, event: string): void {
  appendFileSync(logFile, `${kind} ${event}\n`);
}

export const sleeper = workflow({ name: "sleeper" }, (pauseMs: number, ctx) => ctx.sleep(pauseMs).then(() => "slept"));

async function pause(job: PauseJob, ctx: WorkflowContext<PauseJob>): Promise<unknown> {
  const { kind, pauseMs } = job;
  if (kind === "sleep") return await ctx.sleep(pauseMs).then(() => "slept");
  if (kind === "signal" || kind === "cancelled") return await ctx.waitForSignal("go");
  if (kind === "timeout") return (await ctx.waitForSignal("go", { timeoutMs: pauseMs })) ?? "timed out";
  if (kind === "question") return await ctx.interrupt("Go?");
  if (kind === "child") return await ctx.runChild(sleeper, pauseMs);
  if (kind !== "retry") return "started";
  const retryPolicy = { maxAttempts: 2, initialInterval: pauseMs, jitter: false, pause: true };
  const failOnce = () => (ctx.retryAttempt === 1 ? Promise.reject(new Error("once")) : Promise.resolve("retried"));
  return await ctx.task({ name: "flaky", retryPolicy }, failOnce);
}

export const pausing = workflow(
  { name: "pausing", cleanup: (job, _end, ctx) => ctx.task("clean", () => note(job, "cleaned")) },
  async (job: PauseJob, ctx) => {
    await ctx.task("before", () => note(job, "before"));
    const result = await pause(job, ctx);
    await ctx.task("after", () => note(job, `after: ${result}`));
  },
);
