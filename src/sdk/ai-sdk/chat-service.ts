import { AgentmaticError, invalid } from "../../errors.ts";
import type { RunHandle } from "../../run/runner-interface.ts";
import { AnswerErrorReporter } from "./answer-error-reporter.ts";
import type { ChatCall, HistoryPage } from "./chat-request.ts";
import type { ChatThread } from "./chat-thread.ts";
import type { ChatState } from "./conversation/chat-state.ts";
import {
  type ChatAction,
  type ChatEvent,
  type ChatPolicy,
  decideChatAction,
} from "./conversation/decide-chat-action.ts";
import {
  type ChatConversation,
  currentTurn,
  lastTurn,
  splitChatTurns,
  undeliveredQuestion,
  unfinishedRunId,
} from "./messages/split-chat-turns.ts";
import { toUIMessages, type UIMessage } from "./messages/ui-messages.ts";
import { approvalOf, type MessagePart, type Visibility } from "./messages/ui-parts.ts";
import { type MessageSubmission, parseChatSubmission } from "./parse-chat-submission.ts";
import { readHistoryUpdate } from "./read-history-update.ts";
import { type AnswerOptions, AssistantAnswerStream, type ChatClient } from "./ui-stream/assistant-answer-stream.ts";
import { deferResponse } from "./ui-stream/deferred-response.ts";

interface ChatServiceOptions extends Visibility, ChatPolicy {
  readonly onError?: (error: unknown) => unknown;
  readonly maxWaitMs: number;
  readonly replayFinished?: boolean;
}

/** What is left to do for an event once the work that it replaces has ended. */
interface Decision {
  readonly state: ChatState;
  readonly action: Exclude<ChatAction, { kind: "reject" | "cancel-runs" | "cancel-pause" }>;
}

/** A page that reconnects has asked to wait, and no `sendMessage` is pending on the response. */
const minResumeWaitMs = 60_000;
/** A request decides again after each cancellation. It reaches this limit only if other requests keep starting new work. */
const maxDecisions = 20;

/** Carries out authorized chat requests, as `decideChatAction` directs. */
export class ChatService {
  readonly #options: ChatServiceOptions;
  readonly #errors: AnswerErrorReporter;

  constructor(options: ChatServiceOptions) {
    this.#options = options;
    this.#errors = new AnswerErrorReporter(options.onError);
  }

  async history(thread: ChatThread, { limit, before }: HistoryPage): Promise<readonly UIMessage[]> {
    const conversation = await this.#read(thread);
    // The history must stay readable while the store rejects writes.
    if (!before && isBusy(conversation)) await thread.loadMarker.set().catch(this.#options.onError ?? console.error);
    const messages = toUIMessages(conversation, this.#options);
    const end = before === undefined ? messages.length : messages.findIndex(({ id }) => id === before);
    if (end < 0)
      throw invalid("before", "is not a message of this chat; it may have been edited away, so reload the chat");
    return messages.slice(Math.max(0, end - limit), end);
  }

  watch(thread: ChatThread, revision: string): Promise<object> {
    return readHistoryUpdate(thread, revision, this.#options, () => this.#read(thread));
  }

  async send(thread: ChatThread, { body, answerMetadata }: ChatCall, client: ChatClient): Promise<Response> {
    const submission = parseChatSubmission(body, answerMetadata);
    const event = submission.kind === "resume" ? { ...submission, isStaff: thread.isStaff } : submission;
    return await this.#handle(thread, event, client, 1);
  }

  stop(thread: ChatThread): Promise<void> {
    return this.#endTurn(thread, { kind: "stop" });
  }

  /** Returns undefined if there is nothing to resume. */
  async resume(thread: ChatThread, client: ChatClient): Promise<Response | undefined> {
    const { cursor } = client;
    const mayBeMissed = this.#options.replayFinished || (await thread.loadMarker.isSet());
    if (!cursor && !mayBeMissed && (await thread.isIdle())) return undefined;
    const conversation = await thread.load();
    const { answerId, replies } = currentTurn(conversation);
    const isQueued = isWaitingForTurn(conversation);
    // Another tab has sent the next message, so this client's answer has ended.
    if (cursor && cursor.answerId !== answerId && !undeliveredQuestion(conversation, cursor.answerId))
      return this.#respond(thread, { ...conversation, interrupts: [] }, { ...client, runId: undefined });
    // An answer that ended while its client was reconnecting may have failed, which only its run shows.
    const runId = unfinishedRunId(conversation) ?? (cursor && (await thread.findFailedRunId()));
    if (!runId && !cursor && !isQueued && !(replies.length > 0 && mayBeMissed)) return undefined;
    const maxWaitMs = Math.max(cursor ? 0 : minResumeWaitMs, this.#options.maxWaitMs);
    return this.#respond(thread, conversation, { ...client, runId, maxWaitMs, ...(!isQueued && { answerId }) });
  }

  /** Loads the conversation for a page, and returns to the Inbox any request for staff that a turn has left out of it. */
  async #read(thread: ChatThread): Promise<ChatState> {
    const state = await thread.load();
    if (decideChatAction(state, { kind: "read" }, this.#options).kind === "remind-staff")
      await thread.starter.remindStaff({ once: true }).catch(this.#options.onError ?? console.error);
    return state;
  }

  async #handle(thread: ChatThread, event: ChatEvent, client: ChatClient, round: number): Promise<Response> {
    if (round > maxDecisions) throw keptChangingError();
    const { state, action } = await this.#decide(thread, event);
    const handleAgain = () => this.#handle(thread, event, client, round + 1);
    if (action.kind === "await-runs" || action.kind === "remind-staff") {
      const runIds = action.kind === "await-runs" ? action.runIds : [(await thread.starter.remindStaff()).runId];
      return deferResponse(thread.keepOpen(thread.feed.waitForRuns(runIds).then(handleAgain)), (thrown) =>
        AgentmaticError.is(thrown, "Conflict") ? thrown.message : this.#errors.reportStreamError(thrown, runIds[0]),
      );
    }
    return await this.#carryOut(thread, event, { state, action }, client).catch((thrown: unknown) => {
      // Another request has resumed the thread first, which changes what this one means.
      if (AgentmaticError.is(thrown, "ThreadBusy")) return handleAgain();
      throw thrown;
    });
  }

  /** Makes the cancellations that the event calls for, and returns the action that follows them. */
  async #decide(thread: ChatThread, event: ChatEvent): Promise<Decision> {
    let state = await loadFor(thread, event);
    for (let round = 0; round < maxDecisions; round++) {
      const action = decideChatAction(state, event, this.#options);
      if (action.kind === "reject") throw action.error;
      if (action.kind === "cancel-runs" && isNewMessage(event, state) && (await thread.isAnswerInterrupted()))
        return await this.#decide(thread, { ...event, isResent: true });
      if (action.kind === "cancel-runs") await thread.cancelRuns(action.runIds);
      else if (action.kind === "cancel-pause") await thread.cancelRuns([action.runId]);
      else return { state, action };
      state = await thread.load();
    }
    throw keptChangingError();
  }

  async #carryOut(
    thread: ChatThread,
    event: ChatEvent,
    { state, action }: Decision,
    client: ChatClient,
  ): Promise<Response> {
    if (action.kind === "start") {
      const run = await thread.starter.send(action.writes);
      const { messages, isQueued } = action;
      const conversation = { messages, uncommitted: [], interrupts: [], undelivered: isQueued ? 1 : 0 };
      return this.#follow(thread, conversation, run, { ...client, isNewRun: !isQueued, queuedRunId: run.runId });
    }
    if (action.kind === "continue")
      return this.#follow(thread, { ...state, interrupts: [] }, await thread.starter.continueAnswer(), client);
    if (action.kind !== "answer" || event.kind !== "resume")
      return this.#respond(thread, state, { ...client, runId: unfinishedRunId(state) });
    const conversation = { ...state, interrupts: state.questions };
    const run = await thread.starter.resume(action.answers, hasNestedApproval(conversation));
    // A wait may end first, and the answer's attempt does not stream those results.
    const isNewRun = !state.runId && !state.waits?.length;
    // A page that has not seen the later turns gets the outcome in the message that it has posted.
    const turn = splitChatTurns(state.messages).find(({ answerId }) => answerId === event.messageId);
    const { answerId } = turn ?? currentTurn(state);
    return this.#follow(thread, conversation, run, { ...client, submission: event, isNewRun, answerId });
  }

  async #endTurn(thread: ChatThread, event: Extract<ChatEvent, { kind: "stop" | "failure" }>): Promise<void> {
    for (let round = 0; round < maxDecisions; round++) {
      const { action } = await this.#decide(thread, event);
      if (action.kind === "remind-staff") await thread.starter.remindStaff();
      if (action.kind !== "await-runs") return;
      await thread.feed.waitForRuns(action.runIds);
    }
  }

  #follow(
    thread: ChatThread,
    conversation: ChatConversation,
    { runId, end }: RunHandle,
    options: Partial<AnswerOptions> & ChatClient,
  ): Response {
    // A failure is handled even if the client has left.
    const handled = end.then(async (ended) => {
      if (this.#errors.reportFailure(ended) !== undefined) await this.#endTurn(thread, { kind: "failure" });
    });
    handled.catch(() => undefined);
    return this.#respond(thread, conversation, { ...options, runId });
  }

  #respond(
    thread: ChatThread,
    conversation: ChatConversation,
    options: Partial<AnswerOptions> & Pick<AnswerOptions, "runId" | "reconnects">,
  ): Response {
    return new AssistantAnswerStream(thread, conversation, {
      ...this.#options,
      errors: this.#errors,
      ...options,
    }).toResponse();
  }
}

function keptChangingError(): AgentmaticError {
  return new AgentmaticError("Conflict", "Other requests kept changing this chat. Try again.");
}

/** Most requests bring a new message after a finished answer, which takes fewer reads to find out. */
async function loadFor(thread: ChatThread, event: ChatEvent): Promise<ChatState> {
  if (event.kind !== "send") return await thread.load();
  const state = await thread.loadIfFinished();
  return state && !state.messages.some(({ id }) => id === event.message.id) ? state : await thread.load();
}

function isNewMessage(event: ChatEvent, { messages }: ChatState): event is MessageSubmission {
  return event.kind === "send" && !event.isResent && !messages.some(({ id }) => id === event.message.id);
}

function isBusy(conversation: ChatConversation): boolean {
  return unfinishedRunId(conversation) !== undefined || isWaitingForTurn(conversation);
}

function isWaitingForTurn(conversation: ChatConversation): boolean {
  return undeliveredQuestion(conversation, lastTurn(conversation).answerId) !== undefined;
}

/** Whether an approval request belongs to a call that the conversation does not have. */
function hasNestedApproval(conversation: ChatConversation): boolean {
  const parts = currentTurn(conversation).replies.flatMap(({ content }): readonly MessagePart[] => content);
  const calls = parts.filter((part) => part.type === "tool-call");
  return conversation.interrupts
    .flatMap((interrupt) => approvalOf(interrupt) ?? [])
    .some(({ toolCallId, tool }) => !calls.some((call) => call.toolCallId === toolCallId && call.toolName === tool));
}
