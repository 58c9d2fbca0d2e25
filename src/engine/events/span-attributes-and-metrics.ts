/** Span attributes and metrics of runs, supersteps and nodes. */
import { decodeBody, restoreWrites } from "../../checkpoint/checkpoint-body.ts";
import type { Checkpoint } from "../../checkpoint/saver.ts";
import type { NodeContext } from "../../graph/nodes/node-context.ts";
import type { TraceContext } from "../../run/record.ts";
import { noMetrics } from "../../telemetry/metrics/metrics-interface.ts";
import { isRestricted, toIdAttributes } from "../../telemetry/tracing/run-id-attributes.ts";
import { type Attributes, noSpan, noSpans } from "../../telemetry/tracing/tracing-interface.ts";
import type { RunScope, TaskLocation } from "../execution/run-scope-types.ts";
import type { Values } from "../state/apply-channel-writes.ts";
import { formatTaskResult } from "./stream-events.ts";

/** Returns the writes of the superstep that produced the checkpoint, or `undefined` for an input checkpoint. */
export function readCheckpointWrites(checkpoint: Checkpoint, values: Values): Values | undefined {
  const { updates } = decodeBody(checkpoint);
  return updates?.length ? formatTaskResult(updates.flatMap((update) => restoreWrites(update, values))) : undefined;
}

/** Returns a function to call when the superstep ends, or `undefined` if metrics are off. */
export function startStepTimer({ metrics, ports: { clock } }: RunScope): (() => void) | undefined {
  if (metrics === noMetrics) return undefined;
  const startMs = clock.monotonicMs();
  return () => metrics.observe("agentmatic_step_seconds", (clock.monotonicMs() - startMs) / 1_000);
}

type RunIdentity = Pick<RunScope, "runId" | "threadId" | "correlationId" | "residency" | "content">;

/** Returns the span attributes that identify the run. */
export function runIdAttributes(scope: RunIdentity, withThread = true): Attributes {
  const { runId, threadId, correlationId, residency, content } = scope;
  return toIdAttributes(
    { runId, correlationId, ...(withThread ? { threadId } : {}) },
    isRestricted(residency, content),
  );
}

export function runAttributes(scope: RunIdentity & Pick<RunScope, "attempt" | "epoch">, graph: string): Attributes {
  return {
    ...runIdAttributes(scope),
    "agentmatic.graph": graph,
    "agentmatic.attempt": scope.attempt,
    "agentmatic.epoch": scope.epoch,
  };
}

export function nodeAttributes(scope: RunScope, location: TaskLocation, node: string): Attributes {
  return { ...runIdAttributes(scope, false), "agentmatic.node": node, "agentmatic.step": location.step };
}

/** Implements `ctx.callSpan`, which traces a tool or model call inside a node. */
export function createCallSpanStarter(
  scope: RunScope,
  { plan }: TaskLocation,
  node: string,
  trace: TraceContext | undefined,
): NodeContext["callSpan"] {
  const startTracing: NodeContext["callSpan"] = (kind, attributes) => {
    if (scope.spans === noSpans) return noSpan;
    const all = { ...attributes, ...runIdAttributes(scope), "agentmatic.node": node, "agentmatic.graph": plan.name };
    return scope.spans.start(`agentmatic.${kind}.call`, all, trace, scope.content);
  };
  const { timeline } = scope;
  if (!timeline) return startTracing;
  return (kind, attributes) => timeline.observeCall(kind, attributes, startTracing(kind, attributes));
}
