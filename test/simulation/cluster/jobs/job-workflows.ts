/** One workflow for each kind of job. All interpret their input's steps, and report what they execute to the model. */
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { type ChildRunContext, type JobOptions, type NodeContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { type Job, type Kind, nestedJob } from "./generate-jobs.ts";
import { type JobModel, limits } from "./job-model.ts";

const key = (job: Job) => job.key;
const jobOptions: Record<Kind, Pick<JobOptions<Job>, "concurrency" | "key" | "whenBusy" | "debounceMs">> = {
  plain: {},
  limited: { concurrency: { limit: limits.limited, key } },
  throttled: { concurrency: { limit: limits.throttled, releaseWhileWaiting: true } },
  ordered: { key, concurrency: limits.ordered },
  replacing: { key, whenBusy: "interrupt" },
  debounced: { key, debounceMs: 1_000 },
  child: { concurrency: limits.child },
  independent: { key },
};
const retryPolicy = { maxAttempts: 100, initialInterval: 1_500, backoffFactor: 1, jitter: false, pause: true };

/** The second release adds a task before the last one. */
export function defineWorkflows(model: JobModel, release: 1 | 2): Plan[] {
  const failedOnce = new Set<string>();

  async function runTask(job: Job, name: string, ctx: NodeContext, failsOnce = false): Promise<void> {
    const result = await ctx.task({ name, ...(failsOnce && { retryPolicy }) }, async () => {
      const execution = model.startTask(job, name, ctx);
      await sleep(ctx.ports.timers, job.stepMs, ctx.signal).finally(() => model.endTask(execution));
      const task = `${job.id} ${name}`;
      if (!failsOnce || failedOnce.has(task)) return execution.id;
      failedOnce.add(task);
      throw new Error("The service is unavailable");
    });
    if (isRealResult(result)) model.receiveResult(job, name, result, ctx);
  }

  async function runStep(job: Job, index: number, ctx: NodeContext & ChildRunContext): Promise<unknown> {
    const step = job.steps[index]!;
    const id = `${step}-${index}`;
    switch (step) {
      case "work":
      case "retry":
        return await runTask(job, id, ctx, step === "retry");
      case "sleep":
        return await ctx.sleep(job.stepMs, { id });
      case "signal":
      case "hang":
        return await ctx.waitForSignal(signalName(job, index));
      case "question":
        return ctx.interrupt(job.id, { id });
      case "child":
        return await ctx.runChild(workflows.get("child")!, model.addNested(job, nestedJob(job, index)), { id });
      case "submit": {
        const nested = model.addNested(job, nestedJob(job, index));
        const runId = await ctx.submit(workflows.get("independent")!, nested, { id });
        return isRealResult(runId) && model.accept(nested, runId);
      }
      case "fail":
        throw new Error("The job has failed as planned");
    }
  }

  const define = (name: Kind) =>
    workflow(
      {
        name,
        version: `v${release}`,
        ...jobOptions[name],
        cleanup: (job: Job, _, ctx) => runTask(job, "cleanup", ctx),
      },
      async (job: Job, ctx): Promise<string> => {
        await runTask(job, "begin", ctx);
        for (const index of job.steps.keys()) await runStep(job, index, ctx);
        if (release === 2) await runTask(job, "audit", ctx);
        await runTask(job, "end", ctx);
        return job.id;
      },
    );
  const workflows = new Map((Object.keys(jobOptions) as Kind[]).map((kind) => [kind, define(kind)]));
  return [...workflows.values()].map(({ plan }) => plan);
}

/** Before it makes a call that a deploy has added, the engine replays the workflow with a stand-in for that call's result. */
function isRealResult(result: unknown): boolean {
  return typeof result === "string";
}

/** The runs of a key share their signals, so each wait has its own name. */
export function signalName(job: Job, index: number): string {
  return `${job.id}-${index}`;
}
