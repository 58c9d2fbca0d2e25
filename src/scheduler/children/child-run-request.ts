/** Builds the request that admits, retries or answers a child, with everything that it inherits. */

import { AgentmaticError } from "../../errors.ts";
import { type CancellationTerms, directOnlyTerm } from "../../run/cancellation-terms.ts";
import { describeSubmitter, tenantOf } from "../../run/owner.ts";
import { pickParentOptions } from "../../run/request/child-options.ts";
import { type ChildOptionName, pickRunOptions, type RunOptions } from "../../run/request/run-options.ts";
import { allowsRegion, formatRegions } from "../../run/residency/rule.ts";
import { noteOf, type ResidencyRule, type RunRecord } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import type { GraphRef } from "../../run/worker-protocol-types.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { computeChildLimits } from "../../storage/waits/children/child-limits.ts";
import type { ChildLog } from "../../storage/waits/children/child-log.ts";
import type { ChildExtras } from "../../storage/waits/children/child-log-entries.ts";
import type { Child } from "../../storage/waits/children/child-log-state.ts";

/** The run options that, by the table of run options, depend on both the parent and the call. The call's own are in `ChildExtras`. */
type DerivedOptions = Record<ChildOptionName<"both" | "computed"> & keyof RunOptions, unknown>;

/** `failed` is the run to retry. Throws `DeadlineExceeded` if the parent's deadline has passed, or `ResidencyViolation`. */
export async function buildChildRequest(
  { ports }: ChildHost,
  log: ChildLog,
  child: Child,
  graph: GraphRef,
  failed: RunRecord | undefined,
): Promise<BoundRequest> {
  const { start } = child;
  const { owner, correlationId, depth, queueKey, originPreview, ...origin } = log.state.origins.get(start.origin)!;
  const extras = await readExtras(log, child);
  const { residency = origin.residency } = extras;
  // `startChild` skips this check. Its caller gets only the child's ID, and adopts the child's residency rule if it waits later.
  if (!start.hasHandle) checkGraphRule(graph, residency);
  const times = { nowMs: ports.clock.wallMs(), createdAtMs: failed?.spec.createdAtMs };
  const { deadlineMs, chainLimits } = computeChildLimits(log.state, child, extras, times);
  const context = await readContext(log, child, extras);
  const settings = {
    ...(Object.keys(context).length > 0 && { context }),
    ...(Object.keys(chainLimits).length > 0 && { chainLimits }),
  };
  const inherited = { ...pickParentOptions(origin), key: queueKey };
  const derived = { priority: start.priority, deadlineMs } satisfies DerivedOptions;
  const threadId = log.idOf(child);
  return {
    runId: threadId,
    threadId,
    graph: { name: graph.name, version: graph.version },
    kind: "input",
    input: failed?.spec.input ?? (await log.readEncoded(start.input)),
    events: [],
    parent: { ...log.parent, depth, callKey: start.key },
    originPreview,
    context: { ...owner, correlationId, ...(start.trace && { trace: start.trace }) },
    within: residency ? [residency] : [],
    ...(Object.keys(settings).length > 0 && { settings: encodeValue(settings, "context") }),
    ...pickRunOptions({ ...extras, ...inherited, ...derived } as RunOptions),
  };
}

/** Builds the run of a `ctx.submit`. Of its caller's options, it has only the residency rule, the preview and the trace. */
export async function buildSubmissionRequest(
  log: ChildLog,
  child: Child,
  { name, version }: GraphRef,
): Promise<BoundRequest> {
  const { origin, input, trace, priority } = child.start;
  const { correlationId, residency, originPreview } = log.state.origins.get(origin)!;
  const { submission, metadata, context } = await readExtras(log, child);
  const { owner, start, signal, runId: chosenId, ...route } = submission!;
  const runId = chosenId ?? log.submittedRunIdOf(child, tenantOf(owner));
  const settings = {
    ...(start && { start }),
    ...(signal && { signal }),
    ...(context && Object.keys(context).length > 0 && { context }),
  };
  return {
    runId,
    threadId: runId,
    ...route,
    graph: { name, version },
    kind: "input",
    input: await log.readEncoded(input),
    events: [],
    streams: ["custom"],
    submittedBy: log.parent.runId,
    originPreview,
    context: { ...owner, correlationId, ...(trace && { trace }) },
    within: residency ? [residency] : [],
    ...(chosenId && { submitter: describeSubmitter(owner, start) }),
    ...(Object.keys(settings).length > 0 && { settings: encodeValue(settings, "context") }),
    ...(metadata && { metadata }),
    ...(priority && { priority }),
  };
}

/** Returns the cancellations that have reached the parent or its ancestors, unless the parent has been retried since. */
export async function readCancellations(
  { saver }: ChildHost,
  { state, parent }: ChildLog,
  { start }: Child,
): Promise<CancellationTerms[] | undefined> {
  const { cancellations = [] } = state.origins.get(start.origin)!;
  const inherited = cancellations.filter((terms) => !terms.includes(directOnlyTerm));
  const all = [...inherited.map((terms) => ({ terms, retries: 0 })), ...state.cancellations.values()];
  if (all.length === 0) return undefined;
  const run = await saver.getRun(parent.runId, { omitInput: true });
  const count = (run && noteOf(run.state).reopened?.count) ?? 0;
  const current = new Map(all.flatMap(({ terms, retries }) => (retries === count ? [[terms.join(), terms]] : [])));
  return current.size > 0 ? [...current.values()] : undefined;
}

/** Returns the options of an answer that brings a new context and new limits from the parent. */
export async function buildAnswerOptions(
  { ports }: ChildHost,
  log: ChildLog,
  child: Child,
  { spec, state }: RunRecord,
): Promise<Pick<BoundRequest, "settings" | "deadlineMs">> {
  const extras = await readExtras(log, child);
  const { deadlineMs, chainLimits } = computeChildLimits(log.state, child, extras, {
    nowMs: ports.clock.wallMs(),
    admittedAtMs: (child.retryOf && noteOf(state).reopened?.atMs) ?? spec.createdAtMs,
    createdAtMs: spec.createdAtMs,
  });
  const settings = encodeValue({ chainLimits, context: await readContext(log, child, extras) }, "context");
  return { settings, ...(deadlineMs && { deadlineMs }) };
}

export async function readExtras(log: ChildLog, { start }: Child): Promise<ChildExtras> {
  return start.extras ? await log.readPayload<ChildExtras>(start.extras) : {};
}

async function readContext(log: ChildLog, { origin }: Child, extras: ChildExtras): Promise<object> {
  const { context } = log.state.origins.get(origin)!;
  return { ...(context && (await log.readPayload<object>(context))), ...extras.context };
}

/** The output returns to the parent, so a graph with a stricter rule than the caller's must be called deliberately. */
function checkGraphRule({ name, residency }: GraphRef, rule: ResidencyRule | undefined): void {
  if (!residency || rule?.regions.every((region) => allowsRegion(residency, region))) return;
  const text = `"${name}" is restricted to ${formatRegions(residency.regions)}, but its output would return to a parent that is not. Give the parent the same residency, or pass the residency option to allow this.`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { graph: name } });
}
