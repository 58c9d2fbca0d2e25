import { costAttribute, genAi } from "../tracing/gen-ai-attributes.ts";
import type { Attributes, Span } from "../tracing/tracing-interface.ts";
import { metricNames } from "./metric-definitions.ts";
import type { Metrics } from "./metrics-interface.ts";

type ModelSpan = Pick<Span, "set" | "tell" | "around" | "fail" | "end">;

/** The name of the run's outermost graph. Model spans have it besides `agentmatic.graph`, which may name a sub-agent. */
export const workflowAttribute = "agentmatic.workflow";

const counters = [
  [metricNames.inputTokens, genAi.inputTokens],
  [metricNames.outputTokens, genAi.outputTokens],
  [metricNames.cacheReadTokens, genAi.cacheReadTokens],
  [metricNames.cacheWriteTokens, genAi.cacheWriteTokens],
  [metricNames.reasoningTokens, genAi.reasoningTokens],
  [metricNames.modelCost, costAttribute],
] as const;

/** Adds the usage that a model's span receives to the metrics, whether or not the span is sampled. */
export function meterModelCall(span: ModelSpan, request: Attributes, metrics: Metrics): ModelSpan {
  let all = request;
  return {
    set(attributes) {
      all = { ...all, ...attributes };
      span.set(attributes);
    },
    tell: (...args) => span.tell(...args),
    around: (body) => span.around(body),
    fail(error) {
      all = { ...all, "error.type": error.code };
      span.fail(error);
    },
    end() {
      countModelCall(all, metrics);
      span.end();
    },
  };
}

/** Adds a finished call to the metrics, given the attributes of its span. */
export function countModelCall(call: Attributes, metrics: Metrics): void {
  const labels = {
    graph: String(call[workflowAttribute]),
    [genAi.operation]: "chat",
    [genAi.provider]: String(call[genAi.provider]),
    [genAi.requestModel]: String(call[genAi.requestModel]),
    // Providers do not reliably say which tokens are text.
    [genAi.tokenModality]: "unknown",
    ...(call["error.type"] ? { "error.type": String(call["error.type"]) } : {}),
  };
  const amountOf = (attribute: string) => Number(call[attribute]) || 0;
  for (const [name, attribute] of counters) if (amountOf(attribute) > 0) metrics.add(name, amountOf(attribute), labels);
  metrics.observe(metricNames.inputTokensPerCall, amountOf(genAi.inputTokens), labels);
  metrics.observe(metricNames.outputTokensPerCall, amountOf(genAi.outputTokens), labels);
}
