/** What an end user sees of a submitted run. */

import type { Plan } from "../../engine/graph/execution-plan.ts";
import type { ErrorValue } from "../../errors.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { publicAgentChannels, toPublicInterrupt, toPublicMessages } from "./end-user-conversation.ts";
import type { RunSnapshot } from "./submitted-run.ts";

/** A graph that has not declared its `input` and `output` shows no output, which could be its whole state. */
export function toPublicRun(
  { output, error, unhandledSignals: _signals, ...snapshot }: RunSnapshot,
  plan: Pick<Plan, "functional" | "hasDeclaredInterface">,
  isAgent: boolean,
): RunSnapshot {
  const shown = isAgent
    ? toPublicAgentState(output)
    : plan.functional || plan.hasDeclaredInterface
      ? output
      : undefined;
  return {
    ...snapshot,
    interrupts: snapshot.interrupts.map(toPublicInterrupt),
    ...(shown !== undefined && { output: shown }),
    ...(error && { error: withoutText(error) }),
  };
}

/** The errors of a coordinator, such as a timeout in the queue, describe the cluster. So no error text is public. */
function withoutText({ code }: ErrorValue): ErrorValue {
  return { code, message: code === "Cancelled" ? "The run was cancelled." : `The run failed (${code}).` };
}

function toPublicAgentState(state: unknown): object | undefined {
  if (!isObject(state)) return undefined;
  const channels = Object.entries(state).filter(([name]) => publicAgentChannels.includes(name));
  return { ...Object.fromEntries(channels), messages: toPublicMessages(state.messages ?? []) };
}
