/** The function of every event. It stores who listens, so that a deploy changes nothing for a run that has begun. */

import { getWorkerAccess } from "../../engine/calls/worker-access-for-adapters.ts";
import { listStartingEvents, type Plan } from "../../engine/graph/execution-plan.ts";
import type { ChildGraph } from "../../engine/graph/nodes/child-runs.ts";
import type { CancellingContext } from "../../engine/scope/run-scope.ts";
import { AgentmaticError } from "../../errors.ts";
import { needsAppError } from "../../run/errors/needs-app-error.ts";
import { zoneOf } from "../../run/ids.ts";
import { keyThreadId } from "../../run/workflow-key.ts";
import type { WorkflowContext } from "../functional/entrypoint-plan.ts";

/** The output of an event's run. */
export interface EventResult {
  /** The run of each listener, by the workflow's name. With `runId` or `whenBusy: "join"`, it may be an earlier run. */
  readonly started: Readonly<Record<string, string>>;
  /** The IDs of the runs that the event has cancelled: at most 1,000 for each workflow. */
  readonly cancelled: readonly string[];
}

/** The outcome of a listener's `when` or `key`. If that has thrown, a task of its own calls it again, so that a retry can. */
type Choice<Value> = readonly [workflow: string, value: Value] | readonly [workflow: string];

/** Stored as the result of the task `listeners`. */
interface Listeners {
  /** The addresses of the keys to cancel, with null for all runs. */
  readonly cancels: readonly Choice<readonly (string | null)[]>[];
  readonly starts: readonly Choice<boolean>[];
}

export async function deliverEvent(event: string, data: unknown, ctx: WorkflowContext<never>): Promise<EventResult> {
  const plans = getWorkerAccess(ctx)?.plans;
  const findPlan = (name: string) => {
    const plan = plans?.get(name);
    if (plan) return plan;
    const text = `It is no longer listed. Retry the event's run from the task "listeners" to deliver it to today's listeners.`;
    throw new AgentmaticError("FailedPrecondition", text);
  };
  const selectKeys = ({ name, cancelOn = [] }: Plan) =>
    cancelOn
      .filter((rule) => rule.event === event)
      .map(({ key }) => (key ? keyThreadId(name, key(data), ctx.tenant, zoneOf(ctx.threadId)) : null));
  const listens = ({ on = [] }: Plan) => on.some((rule) => rule.event === event && (rule.when?.(data) ?? true));
  const { cancels, starts } = await ctx.task("listeners", (): Listeners => {
    if (!plans) throw needsAppError("An event");
    return {
      cancels: choose(plans, selectKeys).filter(([, keys]) => keys?.length !== 0),
      starts: choose(plans, listens).filter(([, isChosen]) => isChosen !== false),
    };
  });

  const failures = new Map<string, unknown>();
  const forEach = <Value, Result>(
    choices: readonly Choice<Value>[],
    deliver: (name: string, value: Value | undefined) => Promise<Result[]>,
  ) =>
    Promise.all(
      choices.map(([name, value]) =>
        deliver(name, value).catch((thrown: unknown) => {
          failures.set(name, thrown);
          return [];
        }),
      ),
    );
  const cancelled = await forEach(cancels, async (graph, stored) => {
    const keys = stored ?? (await ctx.task({ name: "key", id: graph }, () => selectKeys(findPlan(graph))));
    const plan = plans?.get(graph);
    const isStarted = plan && starts.some(([name, isChosen]) => name === graph && isChosen);
    const request = { graph, events: listStartingEvents(plan), starts: isStarted ? { plan, input: data } : undefined };
    const { cancelRuns } = ctx as unknown as CancellingContext;
    const calls = keys.map((key, index) =>
      cancelRuns({ ...request, keyAddress: key ?? undefined }, { id: `${graph}/${index}` }),
    );
    return (await Promise.all(calls)).flat();
  });
  // A workflow whose old runs could not be cancelled must not get a new one beside them.
  const startable = starts.filter(([name]) => !failures.has(name));
  const started = await forEach(startable, async (name, stored) => {
    if (!(stored ?? (await ctx.task({ name: "when", id: name }, () => listens(findPlan(name)))))) return [];
    // A replay needs only the name of a listener that has been started, and has since been removed.
    const listener = { plan: plans?.get(name) ?? { name, version: "unknown", channels: new Map() } } as ChildGraph;
    return [[name, await ctx.submit(listener, data as never, { context: ctx.context })] as const];
  });
  if (failures.size > 0) throw deliveryError(failures);
  return { started: Object.fromEntries(started.flat()), cancelled: cancelled.flat() };
}

function choose<Value>(plans: ReadonlyMap<string, Plan>, decide: (plan: Plan) => Value): Choice<Value>[] {
  return [...plans.values()].map((plan) => {
    try {
      return [plan.name, decide(plan)];
    } catch {
      return [plan.name];
    }
  });
}

/** The error has every failure among its causes, so that a retry repeats them all. */
function deliveryError(failures: ReadonlyMap<string, unknown>): AggregateError {
  const lines = [...failures].map(([name, thrown]) => `"${name}": ${AgentmaticError.from(thrown).message}`);
  return new AggregateError([...failures.values()], `The event did not reach ${lines.sort().join("; ")}`);
}
