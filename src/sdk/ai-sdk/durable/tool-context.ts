import type { LogContext, PatchContext, ProgressContext } from "../../../engine/graph/nodes/function-types.ts";
import { AgentmaticError } from "../../../errors.ts";
import type { AgentToolContext } from "../../agent/tools/tool.ts";

/** The symbol is registered globally because a tool's module may use another copy of this package. */
export const toolContextKey: unique symbol = Symbol.for("agentmatic.toolContext");

/**
 * Returns the run's context for the second argument of an AI SDK tool's `execute`. It has the call's idempotency key, durable
 * tasks and sleeps, signals and child runs.
 *
 * @throws `Unsupported` unless `durable` or `durableCall` runs the tool.
 * @example
 * ```ts
 * import { tool } from "ai";
 * const refund = tool({
 *   inputSchema: z.object({ amount: z.number() }),
 *   execute: ({ amount }, options) => payments.refund(amount, { idempotencyKey: toolContext(options).idempotencyUuid }),
 * });
 * ```
 */
export function toolContext(options: {
  readonly toolCallId: string;
}): Omit<AgentToolContext, "messages"> & ProgressContext & PatchContext & LogContext {
  const context = (
    options as
      | { readonly [toolContextKey]?: AgentToolContext & ProgressContext & PatchContext & LogContext }
      | undefined
  )?.[toolContextKey];
  if (context) return context;
  const text =
    "toolContext: needs the second argument of a tool's execute, in an agent that durable() or durableCall() runs";
  throw new AgentmaticError("Unsupported", text);
}
