/** Builds the request that admits or retries a child, with everything that it inherits. */
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { AgentmaticError } from "../../errors.ts";
import { allowsRegion, formatRegions } from "../../residency/rule.ts";
import { retryRunId } from "../../run/chain-links.ts";
import type { ChainLimits } from "../../run/request/chain-limits.ts";
import type { ResidencyRule, RunRecord } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import type { GraphRef } from "../../run/worker-protocol-types.ts";
import { inheritOptions } from "../chain/inherit-options.ts";
import type { ChildHost } from "./child-host.ts";
import type { ChildLog } from "./child-log.ts";
import type { ChildExtras, Spend } from "./child-log-entries.ts";
import type { Child } from "./child-log-state.ts";

/** `failed` is the run to retry. Throws `DeadlineExceeded` if the parent's deadline has passed, or `ResidencyViolation`. */
export async function buildChildRequest(
  { saver, ports }: ChildHost,
  log: ChildLog,
  child: Child,
  graph: GraphRef,
  failed: RunRecord | undefined,
): Promise<BoundRequest> {
  const { start } = child;
  const { owner, correlationId, depth, queueKey, maxAttempts, ...origin } = log.state.origins.get(start.origin)!;
  const extras = start.extras ? await log.readPayload<ChildExtras>(start.extras) : {};
  const { residency = origin.residency, metadata, maxSteps } = extras;
  checkGraphRule(graph, residency);
  const nowMs = ports.clock.wallMs();
  const deadlineMs = timeLeftMs(child, extras, nowMs);
  const chain = failed && inheritOptions(failed.spec, "retry").chain;
  const budget = remainingBudget(child, extras, log.state.spent);
  const chainLimits: ChainLimits = {
    ...(deadlineMs && { timeoutMs: deadlineMs + Math.max(0, Math.ceil(nowMs - (chain?.startedAtMs ?? nowMs))) }),
    ...(budget && { budget }),
  };
  const context = { ...(origin.context && (await log.readPayload<object>(origin.context))), ...extras.context };
  const settings = {
    ...(Object.keys(context).length > 0 && { context }),
    ...((deadlineMs || budget) && { chainLimits }),
  };
  const threadId = log.idOf(child);
  const hasState = failed && (await saver.head(threadId))?.checkpointId;
  return {
    runId: failed ? retryRunId(failed.spec.runId) : threadId,
    threadId,
    graph: { name: graph.name, version: graph.version },
    kind: hasState ? "resume" : "input",
    input: hasState ? encodeValue({ kind: "none" }) : await log.readEncoded(start.input),
    events: [],
    parent: { ...log.parent, depth },
    context: { ...owner, correlationId, ...(start.trace && { trace: start.trace }) },
    within: residency ? [residency] : [],
    ...(Object.keys(settings).length > 0 && { settings: encodeValue(settings, "context") }),
    ...(chain && { chain }),
    ...(queueKey && { key: queueKey }),
    ...(start.priority && { priority: start.priority }),
    ...(deadlineMs && { deadlineMs }),
    ...(maxAttempts && { maxAttempts }),
    ...(maxSteps && { maxSteps }),
    ...(metadata && { metadata }),
  };
}

/** The output returns to the parent, so a graph with a stricter rule than the caller's must be called deliberately. */
function checkGraphRule({ name, residency }: GraphRef, rule: ResidencyRule | undefined): void {
  if (!residency || rule?.regions.every((region) => allowsRegion(residency, region))) return;
  const text = `graph "${name}" is restricted to ${formatRegions(residency.regions)}, but its output would return to a parent that is not. Give the parent the same residency, or pass the residency option to allow this.`;
  throw new AgentmaticError("ResidencyViolation", text, { details: { graph: name } });
}

function timeLeftMs({ limits: { expiresAtMs } }: Child, { timeout }: ChildExtras, nowMs: number): number | undefined {
  if (expiresAtMs === undefined) return timeout;
  if (expiresAtMs <= nowMs)
    throw new AgentmaticError("DeadlineExceeded", "The parent's deadline passed before the child could start.", {
      details: { reason: "parent-deadline" },
    });
  return Math.ceil(Math.min(expiresAtMs - nowMs, timeout ?? Number.POSITIVE_INFINITY));
}

function remainingBudget(
  { limits: { sharedBudget } }: Child,
  { budget }: ChildExtras,
  spent: Spend,
): Partial<Spend> | undefined {
  return lowestBudget((kind) => [budget?.[kind], (sharedBudget?.[kind] ?? Number.POSITIVE_INFINITY) - spent[kind]]);
}

/** Returns the lowest limit of each kind, or undefined if there is none. */
export function lowestBudget(
  limitsOf: (kind: keyof Spend) => readonly (number | undefined)[],
): Partial<Spend> | undefined {
  const lowest = (["tokens", "cost"] as const)
    .map((kind) => [kind, Math.max(0, Math.min(...limitsOf(kind).filter((limit) => limit !== undefined)))] as const)
    .filter(([, limit]) => Number.isFinite(limit));
  return lowest.length > 0 ? Object.fromEntries(lowest) : undefined;
}
