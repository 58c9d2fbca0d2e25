/** Which crashes count towards `maxAttempts` (P14). */
import { expect, test } from "vitest";
import { LeaseKeeper } from "../../../../src/engine/driver/lease-keeper.ts";
import { executeRun } from "../../../../src/engine/driver/run-attempt.ts";
import type { Plan } from "../../../../src/engine/graph/execution-plan.ts";
import { InfrastructureError } from "../../../../src/engine/journal/infrastructure-error.ts";
import { CancellationScope } from "../../../../src/engine/scope/cancellation-scope.ts";
import {
  Annotation,
  MemorySaver,
  type NodeRunContext,
  Send,
  START,
  StateGraph,
  workflow,
} from "../../../../src/mod.ts";
import { systemPorts as ports } from "../../../../src/ports.ts";
import { handOff } from "../../../../src/run/lifecycle/state-transitions.ts";
import { buildRunSpec } from "../../../../src/run/request/build-run-spec.ts";
import { encodeInput } from "../../../../src/sdk/state-graph/config/validate-input.ts";

interface Process {
  readonly attempt: number;
  /** Ends the attempt as a kill would. */
  crash(): Promise<never>;
  /** Crashes at this process's second call. */
  work(): Promise<void>;
}

/** Returns the crash count after each of five attempts. */
async function countCrashes(define: (process: Process) => { plan: Plan }): Promise<number[]> {
  const saver = new MemorySaver();
  const ids = { runId: "r", threadId: "t" };
  const counts: number[] = [];
  for (let attempt = 1; attempt <= 5; attempt++) {
    const cancellation = new CancellationScope();
    const crash = () => {
      cancellation.stop(new InfrastructureError(new Error("killed")));
      return new Promise<never>(() => {});
    };
    let calls = 0;
    const { plan } = define({ attempt, crash, work: async () => (++calls === 2 ? crash() : undefined) });
    const spec = buildRunSpec({ ...ids, graph: plan, maxSteps: 10, ...encodeInput(plan, {}) }, ports);
    if (attempt === 1) await saver.admit({ spec, coordinator: null, whenBusy: "reject" });
    const claim = await saver.claim({ ...ids, attempt, owner: "worker", nonce: ports.ids.next() });
    const leases = new LeaseKeeper(saver, ports, { leaseMs: 60_000 });
    const lease = leases.hold(claim, ports.clock.monotonicMs(), cancellation);
    const unobserved = { wants: () => false, emit: () => {}, draining: () => false };
    await executeRun({ plan, saver, documents: saver, claim, lease, ports, cancellation, ...unobserved });
    lease.release();
    leases.close();
    const { state } = await saver.updateRun("r", handOff((await saver.getRun("r"))!, "coordinator", "lost", 0));
    counts.push(state.poison);
  }
  return counts;
}

/** Without `addedTasks`, a random id would halt the run. Such an id comes from the ports, because a body's own UUIDs are stable. */
const inWorkflow = (body: (ctx: NodeRunContext, process: Process) => unknown) => (process: Process) =>
  workflow({ name: "job", addedTasks: ["load", "copy", "parse"] }, (_: unknown, ctx) => body(ctx, process));

async function copyAll(ctx: NodeRunContext, { work }: Process): Promise<void> {
  for (;;) await ctx.task("copy", work);
}

const fail = () => Promise.reject(new Error("rejected"));

const builder = () => new StateGraph({ n: Annotation<number>() });

test.each<[string, Parameters<typeof countCrashes>[0]]>([
  ["a workflow's task", inWorkflow(copyAll)],
  [
    "a task with a failure that is caught",
    inWorkflow(async (ctx, { work }) => {
      for (;;) await ctx.task("copy", () => work().then(fail)).catch(() => undefined);
    }),
  ],
  ["a nested task", inWorkflow((ctx, process) => ctx.task("all", () => copyAll(ctx, process)))],
  [
    "a nested task with a failure that is caught",
    inWorkflow((ctx, { work }) =>
      ctx.task("all", async () => {
        for (;;) await ctx.task("copy", () => work().then(fail)).catch(() => undefined);
      }),
    ),
  ],
  [
    "a task after one with a random id",
    inWorkflow(async (ctx, process) => {
      await ctx.task({ name: "load", id: ports.ids.next() }, () => 1);
      await copyAll(ctx, process);
    }),
  ],
  [
    "a task after one that a deploy has removed",
    inWorkflow(async (ctx, process) => {
      if (process.attempt === 1) await ctx.task("removed", () => 1);
      await copyAll(ctx, process);
    }),
  ],
  [
    "a node's task",
    (process) =>
      builder()
        .addNode("copy", (_, ctx) => copyAll(ctx, process))
        .addEdge(START, "copy")
        .compile(),
  ],
])("finishing %s is progress", async (_what, define) => {
  expect(await countCrashes(define)).toEqual([0, 0, 0, 0, 0]);
});

test("finishing a node of a fan-out resets the count before it reaches maxAttempts", async () => {
  const define = ({ work }: Process) =>
    builder()
      .addNode("copy", work)
      .addConditionalEdges(START, () => Array.from({ length: 20 }, () => new Send("copy", {})))
      .compile({ maxConcurrency: 1 });
  expect(await countCrashes(define)).toEqual([0, 1, 2, 3, 0]);
});

test.each<[string, (ctx: NodeRunContext) => Promise<unknown>]>([
  ["a replayed task", (ctx) => ctx.task("load", () => 1)],
  ["a replayed failure", (ctx) => ctx.task("load", fail).catch(() => undefined)],
  [
    "a failure with a random id",
    (ctx) => ctx.task({ name: "load", id: ports.ids.next() }, fail).catch(() => undefined),
  ],
  ["a task with a random id", (ctx) => ctx.task({ name: "load", id: ports.ids.next() }, () => 1)],
  [
    "a task inside one with a random id",
    (ctx) => ctx.task({ name: "load", id: ports.ids.next() }, () => ctx.task("read", () => 1)),
  ],
])("crashes after %s count", async (_what, before) => {
  const define = inWorkflow((ctx, { crash }) => before(ctx).then(() => ctx.task("parse", crash)));
  expect(await countCrashes(define)).toEqual([0, 1, 2, 3, 4]);
});

test("crashes inside a task with a random id count, although it finishes a nested task each time", async () => {
  const define = inWorkflow((ctx, process) =>
    ctx.task({ name: "load", id: ports.ids.next() }, () => copyAll(ctx, process)),
  );
  expect(await countCrashes(define)).toEqual([0, 1, 2, 3, 4]);
});

test("crashes after a failure that a retry repeats count", async () => {
  const retryPolicy = { initialInterval: 0, logWarning: false };
  const define = ({ crash }: Process) =>
    builder()
      .addNode("copy", (_, ctx) => (ctx.retryAttempt === 1 ? ctx.task("load", fail) : crash()), { retryPolicy })
      .addEdge(START, "copy")
      .compile();
  expect(await countCrashes(define)).toEqual([0, 1, 2, 3, 4]);
});
