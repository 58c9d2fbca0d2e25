/** Converts between what an agent's caller passes and gets, and its graph's input and state. */

import type { Command } from "../../engine/graph/command.ts";
import type { RemoveMessage } from "../../engine/graph/state/messages-channel.ts";
import { invalid } from "../../errors.ts";
import type { Result } from "../state-graph/results/invoke-result.ts";
import {
  type AgentMessage,
  type FinishReason,
  getToolCalls,
  listTurnMessages,
  type MessageInput,
  readMessages,
  readUpdate,
  textOf,
} from "./messages.ts";
import type { ModelMessage } from "./model-message-types.ts";
import type { AgentChannels } from "./react-agent.ts";
import { findApprovals, type PendingApproval } from "./tools/approval.ts";

/** A user message, messages to append or remove, a `Command` that resumes, or `null` to continue the thread. */
export type AgentInput =
  | string
  | { readonly messages: readonly (MessageInput | ModelMessage | RemoveMessage)[] }
  | Command
  | null;

/** An input that starts a new run. */
export type NewAgentInput = Exclude<AgentInput, Command | null>;

/**
 * The agent's final state. `text` is the text of the last message, or "" if it has none (for example, at an approval
 * interrupt). `output` holds the parsed final answer if an output schema was set.
 */
export type AgentResult<Output = undefined> = Result<AgentChannels<Output>> & {
  readonly text: string;
  /** Why the latest response ended. "length" and "content-filter" mean that `text` is incomplete. */
  readonly finishReason?: FinishReason;
  /** The tool calls that await approval. Absent if there are none. */
  readonly approvals?: readonly PendingApproval[];
  /** What the model has cited in the latest turn. Absent if it cited nothing. */
  readonly sources?: AgentMessage["sources"];
};

export function readInput(input: AgentInput): { messages: readonly (MessageInput | RemoveMessage)[] } | Command | null {
  if (typeof input === "string") {
    if (input === "") throw invalid("input", "is empty", "empty");
    return { messages: readMessages({ role: "user", content: input }) };
  }
  if (typeof input !== "object") throw invalid("input", "must be a string, { messages } or a Command");
  // Validate the messages now, so that invalid input is rejected before the run is stored.
  return input && "messages" in input ? { ...input, messages: readUpdate(input.messages) } : input;
}

export function toAgentResult<Output>(result: Result<AgentChannels<Output>>): AgentResult<Output> {
  const last = result.messages?.at(-1);
  const sources = listTurnMessages(result.messages ?? []).flatMap((message) => message.sources ?? []);
  const approvals = findApprovals(result.__interrupt__ ?? []);
  return {
    ...(approvals.length > 0 && { approvals }),
    ...(sources.length > 0 && { sources }),
    ...result,
    text: textOf(last),
    ...(last && last.role !== "user" && { finishReason: finishReasonOf(last) }),
  };
}

function finishReasonOf(message: AgentMessage): FinishReason {
  return message.finishReason ?? (message.role === "tool" || getToolCalls(message).length > 0 ? "tool-calls" : "stop");
}
