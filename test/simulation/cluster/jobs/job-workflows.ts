/** One workflow for each kind of job. All interpret their input's steps, and report what they execute to the model. */
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { type JobOptions, type NodeContext, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { type Job, type Kind, nestedJobs } from "./generate-jobs.ts";
import type { JobModel } from "./job-model.ts";
import { debounceMs, hasCleanup, limits } from "./model-run.ts";

const key = (job: Job) => job.key;
const vendor = { name: "vendor", limit: limits.vendor };
const jobOptions: Record<Kind, Pick<JobOptions<Job>, "concurrency" | "key" | "whenBusy" | "debounceMs">> = {
  plain: {},
  limited: { concurrency: { limit: limits.limited, key } },
  throttled: { concurrency: { limit: limits.throttled, releaseWhileWaiting: true } },
  ordered: { key, concurrency: limits.ordered },
  replacing: { key, whenBusy: "interrupt" },
  debounced: { key, debounceMs },
  assess: { concurrency: vendor },
  review: { concurrency: vendor },
  tree: { concurrency: limits.tree },
  rejecting: { key, whenBusy: "reject" },
  joining: { key, whenBusy: "join" },
  child: { concurrency: limits.child },
  independent: { key },
};
const retryPolicy = { maxAttempts: 100, initialInterval: 1_500, backoffFactor: 1, jitter: false, pause: true };

type Observer = Pick<
  JobModel,
  "runs" | "runIdsPastAudit" | "startTask" | "endTask" | "receiveResult" | "accept" | "addNested"
>;

/** For the deploy check, whose replays the model must not count. */
export function readOnly({ runs }: JobModel): Observer {
  const refuse = () => {
    throw new Error("The check has executed a task");
  };
  const ignore = () => {};
  const addNested = (_: Job, jobs: readonly Job[]) => [...jobs];
  return {
    runs,
    runIdsPastAudit: new Set(),
    startTask: refuse,
    endTask: refuse,
    receiveResult: ignore,
    accept: ignore,
    addNested,
  };
}

/** The second version adds a task before the last one. */
export function defineWorkflows(model: Observer, version: 1 | 2): Plan[] {
  const failedOnce = new Set<string>();

  async function runTask(job: Job, baseName: string, ctx: NodeContext, failsOnce = false): Promise<void> {
    const name = job.isSecondRound && baseName === "begin" ? "begin-again" : baseName;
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

  async function runStep(job: Job, index: number, ctx: WorkflowContext<Job>): Promise<unknown> {
    const step = job.steps[index]!;
    const id = `${step}-${index}`;
    const runChild = (child: Job): Promise<unknown> =>
      ctx.runChild(workflows.get(child.kind)!, child, { id: child.id });
    const submit = async (nested: Job): Promise<unknown> => {
      const runId = await ctx.submit(workflows.get(nested.kind)!, nested, { id: nested.id });
      return isRealResult(runId) && model.accept(nested, runId);
    };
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
      case "submit":
        return await Promise.all(
          model.addNested(job, nestedJobs(job, index), step).map(step === "child" ? runChild : submit),
        );
      case "halt":
        // Reading this halts a run with a key.
        return ctx.previous;
      case "fail":
        if (!model.runs.get(job.id)!.retry) throw new Error("The job has failed as planned");
    }
    return undefined;
  }

  const define = (name: Kind) =>
    workflow(
      {
        name,
        version: `v${version}`,
        ...jobOptions[name],
        ...(hasCleanup(name) && { cleanup: (job: Job, _: unknown, ctx: NodeContext) => runTask(job, "cleanup", ctx) }),
      },
      async (job: Job, ctx): Promise<string> => {
        await runTask(job, "begin", ctx);
        for (const index of job.steps.keys()) await runStep(job, index, ctx);
        if (job.steps.includes("round"))
          return ctx.continueAsNew({ ...job, key: job.key === "a" ? "b" : "a", steps: ["sleep"], isSecondRound: true });
        if (version === 2) await runTask(job, "audit", ctx);
        else model.runIdsPastAudit.add(ctx.runId);
        await runTask(job, "end", ctx);
        return job.id;
      },
    );
  const kinds = Object.keys(jobOptions) as Kind[];
  const workflows = new Map(kinds.map((kind) => [kind, define(kind)]));
  return [...workflows.values()].map(({ plan }) => plan);
}

/** Before it makes a call that a deploy has added, the engine replays the workflow with a stand-in for that call's result. */
function isRealResult(result: unknown): boolean {
  return typeof result === "string";
}

export function signalName(job: Job, index: number): string {
  return `${job.id}-${index}`;
}
