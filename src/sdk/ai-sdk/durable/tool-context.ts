import type {
  LogContext,
  PatchContext,
  ProgressContext,
  UsageContext,
} from "../../../engine/graph/nodes/function-types.ts";
import { AgentmaticError } from "../../../errors.ts";
import type { AgentToolContext } from "../../agent/tools/tool.ts";
import { toolContextKey } from "../../agent/tools/tool-context-key.ts";

/**
 * Returns the run's context for the second argument of an AI SDK tool's `execute`. It has the call's idempotency key, the tools' `state`, durable
 * tasks and sleeps, signals and child runs.
 *
 * @throws `Unsupported` unless an agent, `durable`, `durableCall` or a turn runs the tool.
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
}): Omit<AgentToolContext, "messages"> & ProgressContext & PatchContext & LogContext & UsageContext {
  const context = (
    options as
      | { readonly [toolContextKey]?: AgentToolContext & ProgressContext & PatchContext & LogContext & UsageContext }
      | undefined
  )?.[toolContextKey];
  if (context) return context;
  const text =
    "toolContext: needs the second argument of a tool's execute, in an Agent, or in an agent that durable(), durableCall() or a turn runs";
  throw new AgentmaticError("Unsupported", text);
}
