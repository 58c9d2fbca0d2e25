/** Hands a task to a sub-agent: as a subgraph, as a child run, or as a child run in the background. */

import type { ChildGraph, ChildOptions } from "../../../engine/graph/nodes/child-runs.ts";
import type { Nestable } from "../../../engine/graph/nodes/node-context.ts";
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkChildLimits, childRunOptionNames } from "../../../run/request/child-options.ts";
import { checkObject, checkOneOf } from "../../../run/request/field-validators.ts";
import type { ToolContext, ToolPolicies } from "../tools/tool.ts";
import type { ToolCallContext } from "../tools/tool-call-context.ts";
import { startBackgroundTask } from "./background-tasks.ts";

/** Says where a sub-agent runs. */
export interface DelegationOptions {
  /**
   * `subgraph`, the default, runs it inside the caller's run. `child` runs it on any worker that serves it, while the caller
   * waits without a slot. With `background`, the caller continues, and the result enters its conversation later.
   */
  readonly runAs?: "subgraph" | "child" | "background";
  /** The options of each child run. */
  readonly child?: Omit<ChildOptions, "id" | "followUp" | "detached">;
}

type Report = (output: unknown, task: string) => unknown;

interface Delegation {
  readonly backgroundReport?: Report;
  readonly execute: (task: string, context: ToolContext) => Promise<unknown>;
}

export const delegationNames: OptionNames<DelegationOptions> = { runAs: true, child: true };

export function checkDelegation({ runAs, child }: DelegationOptions, prefix: string): void {
  checkOneOf(`${prefix}runAs`, runAs, ["subgraph", "child", "background"]);
  if (child === undefined) return;
  checkObject(`${prefix}child`, child);
  checkNames(`${prefix}child.`, child, childRunOptionNames, { timeoutMs: "timeout" });
  checkChildLimits(child, `${prefix}child.`);
  if ((runAs ?? "subgraph") === "subgraph") throw invalid(`${prefix}child`, 'requires runAs: "child" or "background"');
}

/** `report` turns the sub-agent's output into what the calling model receives. */
export function createDelegation(
  graph: Nestable,
  settings: DelegationOptions & Pick<ToolPolicies, "timeoutMs">,
  prefix: string,
  report: Report,
): Delegation {
  checkDelegation(settings, prefix);
  const { runAs = "subgraph", child, timeoutMs: timeout } = settings;
  if (runAs !== "subgraph" && graph.subgraphState === "thread") {
    const text = 'must be "subgraph" for an agent with checkpointer: true, because each child run has a new thread';
    throw invalid(`${prefix}runAs`, text);
  }
  const execute: Delegation["execute"] = async (task, context) => {
    const input = { messages: [{ role: "user", content: task }] } as never;
    if (runAs === "subgraph") return report(await context.invoke(graph, input), task);
    const call = context as ToolCallContext;
    // A tool's own timer stops while it waits for a child. Each attempt of its retry policy needs a new child.
    const options = {
      ...(timeout && { timeout: Math.ceil(timeout) }),
      ...child,
      id: `attempt-${call.ownRetryAttempt ?? call.retryAttempt}`,
    };
    if (runAs === "background" && call.ownsConversation)
      return await startBackgroundTask(call, graph as ChildGraph, input, options, task);
    return report(await call.runChild(graph as ChildGraph, input, options), task);
  };
  return runAs === "background" ? { execute, backgroundReport: report } : { execute };
}
