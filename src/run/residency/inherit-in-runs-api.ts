/** Gives the runs and schedules that a node creates through a runs API the residency rule and owner of its own run. */
import { type Call, forward, forwardStream, interceptCalls, runOptionsOf, withMiddleware } from "../api/middleware.ts";
import type { JoinFrame, NewRunOptions, RuledRuns, RunsApi } from "../api/runs-api.ts";
import { type AmbientRun, ambientRun, withoutAmbientRun } from "./ambient-run.ts";
import { withInheritedOwner } from "./inherit-owner.ts";
import { expandRule, intersectAllRules } from "./rule.ts";
import { Zones } from "./zones.ts";

type InheritedRule = Pick<AmbientRun, "residency" | "zones">;

export function inheritInRunsApi<Runs extends RunsApi | RuledRuns>(runs: Runs): Runs {
  const inheriting = interceptCalls({
    unary(call) {
      const parent = ambientRun();
      return parent ? withoutAmbientRun(() => forwardAsChild(runs, call, parent)) : forward(runs, call);
    },
    stream: (call) => (ambientRun() ? streamOutsideRun(runs, call) : forwardStream(runs, call)),
  });
  return { ...runs, ...inheriting };
}

/** Gives a rule to every run and schedule that is created through a remote service. */
export function addRuleToRequests(runs: RunsApi, rule: InheritedRule): RunsApi {
  return withMiddleware(runs, {
    request(call) {
      const options = runOptionsOf(call);
      return options ? withRunOptions(call, withInheritedRule(rule, options)) : call.request;
    },
  });
}

async function forwardAsChild(runs: RunsApi | RuledRuns, call: Call, parent: AmbientRun): Promise<unknown> {
  const target = parent.residency && "under" in runs ? runs.under(parent.residency) : runs;
  const options = runOptionsOf(call);
  if (!options) return await forward(target, call);
  const owned = withInheritedOwner(await parent.resolveOwner(), options);
  const run = target === runs ? withInheritedRule(parent, owned) : owned;
  return await forward(target, { ...call, request: withRunOptions(call, run) });
}

/** A generator continues in the async context of the caller of `next`, so each such call must be made outside the ambient run. */
async function* streamOutsideRun(runs: RunsApi, call: Call): AsyncGenerator<JoinFrame, void> {
  const frames = withoutAmbientRun(() => forwardStream(runs, call)[Symbol.asyncIterator]());
  try {
    for (;;) {
      const next = await withoutAmbientRun(() => frames.next());
      if (next.done) return;
      yield next.value;
    }
  } finally {
    await withoutAmbientRun(() => frames.return?.());
  }
}

function withRunOptions({ operation, request }: Call, run: NewRunOptions): Call["request"] {
  return (operation.content === "schedule" ? { ...request, run } : run) as Call["request"];
}

/** A remote service can only be given the rule as part of the request. */
function withInheritedRule({ residency: inherited, zones }: InheritedRule, options: NewRunOptions): NewRunOptions {
  if (!inherited) return options;
  const stated = options.context?.residency;
  const residency = stated ? intersectAllRules([inherited, expandRule(stated, new Zones(zones))])! : inherited;
  return { ...options, context: { ...options.context, residency } };
}
