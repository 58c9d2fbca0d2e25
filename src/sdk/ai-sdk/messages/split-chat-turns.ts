/** Splits a stored conversation into turns, each a user message with its replies. */

import type { OpenInterrupt } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { AgentMessage } from "../../agent/messages.ts";

/** A chat as the store has it. */
export interface ChatConversation {
  /** Includes `uncommitted`, and user messages that were accepted but still wait for a worker. */
  readonly messages: readonly AgentMessage[];
  /** The results of finished tool calls whose siblings are still running or await approval. */
  readonly uncommitted: readonly AgentMessage[];
  readonly interrupts: readonly OpenInterrupt[];
  /** The checkpoint's unanswered interrupts, even if they were withdrawn. */
  readonly unanswered?: readonly OpenInterrupt[];
  /** The sleeps, signal waits and staff approvals that hold up the answer, which this client cannot end. */
  readonly waits?: readonly OpenInterrupt[];
  /** The run that stopped at `interrupts` or `waits`. */
  readonly pausedRunId?: string;
  /** The newest unfinished run, if any. */
  readonly runId?: string | undefined;
  /** How many of the last `messages` wait for the current answer to take them or to end. `runId` does not cover them. */
  readonly undelivered?: number;
  /** The messages whose runs were stopped before they started. They get no answer of their own. */
  readonly keptIds?: ReadonlySet<string | undefined>;
  /** Set if the latest answer has failed. */
  readonly failure?: object | undefined;
  /** The questions whose runs were cancelled after they had started. A later run may have answered them since. */
  readonly stoppedIds?: ReadonlySet<string | undefined>;
}

/** A user message and everything that follows it up to the next one. The UI shows `replies` as one message. */
export interface ChatTurn {
  readonly question: AgentMessage | undefined;
  /** Derived from the question, so that it is the same in the history, in every run and at every replica. */
  readonly answerId: string;
  readonly replies: AgentMessage[];
}

/**
 * The first turn has no question. It holds any messages that precede the first user message. A background task's result is
 * only for the model, whose response continues the latest answer.
 */
export function splitChatTurns(messages: readonly AgentMessage[]): readonly ChatTurn[] {
  const turns: ChatTurn[] = [{ question: undefined, answerId: "greeting", replies: [] }];
  for (const message of messages) {
    if (message.backgroundResult) continue;
    if (message.role === "user") turns.push({ question: message, answerId: `${message.id}-answer`, replies: [] });
    else turns.at(-1)!.replies.push(message);
  }
  return turns;
}

export function lastTurn({ messages }: ChatConversation): ChatTurn {
  return splitChatTurns(messages).at(-1)!;
}

/** Returns the turn that the agent is working on, or has last worked on. */
export function currentTurn({ messages, undelivered = 0 }: ChatConversation): ChatTurn {
  return splitChatTurns(messages).at(-1 - undelivered)!;
}

/** Returns the question of this answer if it is on its way to the agent. */
export function undeliveredQuestion(
  { messages, undelivered, keptIds }: ChatConversation,
  answerId: string,
): AgentMessage | undefined {
  if (!undelivered) return undefined;
  const question = splitChatTurns(messages.slice(-undelivered)).find((turn) => turn.answerId === answerId)?.question;
  return keptIds?.has(question?.id) ? undefined : question;
}

/** Returns the run of an answer that will continue without this client. */
export function unfinishedRunId({ runId, pausedRunId, interrupts }: ChatConversation): string | undefined {
  return runId ?? (interrupts.length === 0 ? pausedRunId : undefined);
}
