import { isStaffApproval, staffOnlyError } from "../engine/interrupts/tool-approval-positions.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { removeMessage } from "../graph/state/messages-channel.ts";
import type { RunHandle } from "../run/runner-interface.ts";
import { AnswerErrorReporter } from "./answer-error-reporter.ts";
import type { HistoryPage } from "./chat-request.ts";
import type { ChatThread } from "./chat-thread.ts";
import {
  answerTo,
  type MessageSubmission,
  parseChatSubmission,
  type ResumeSubmission,
} from "./parse-chat-submission.ts";
import {
  type ChatConversation,
  currentTurn,
  lastTurn,
  undeliveredQuestion,
  unfinishedRunId,
} from "./split-chat-turns.ts";
import { toUIMessages, type UIMessage } from "./ui-messages.ts";
import { approvalOf, type MessagePart, type Visibility } from "./ui-parts.ts";
import { type AnswerOptions, AssistantAnswerStream, type ChatClient } from "./ui-stream/assistant-answer-stream.ts";

interface ChatServiceOptions extends Visibility {
  readonly onError?: (error: unknown) => unknown;
  readonly maxWaitMs: number;
  readonly replayFinished?: boolean;
  readonly steering?: boolean;
}

/** A page that reconnects has asked to wait, and no `sendMessage` is pending on the response. */
const minResumeWaitMs = 60_000;
const maxUndeliveredMessages = 20;

/** Carries out authorized chat requests. */
export class ChatService {
  readonly #options: ChatServiceOptions;
  readonly #errors: AnswerErrorReporter;

  constructor(options: ChatServiceOptions) {
    this.#options = options;
    this.#errors = new AnswerErrorReporter(options.onError);
  }

  async history(thread: ChatThread, { limit, before }: HistoryPage): Promise<readonly UIMessage[]> {
    const conversation = await thread.load();
    // The history must stay readable while the store rejects writes.
    if (!before && isBusy(conversation)) await thread.loadMarker.set().catch(this.#options.onError ?? console.error);
    const messages = toUIMessages(conversation, this.#options);
    const end = before === undefined ? messages.length : messages.findIndex(({ id }) => id === before);
    if (end < 0)
      throw invalid("before", "is not a message of this chat; it may have been edited away, so reload the chat");
    return messages.slice(Math.max(0, end - limit), end);
  }

  async send(thread: ChatThread, body: Readonly<Record<string, unknown>>, client: ChatClient): Promise<Response> {
    const submission = parseChatSubmission(body);
    return await (submission.kind === "resume"
      ? this.#answerInterrupts(thread, submission, client)
      : this.#sendMessage(thread, submission, client));
  }

  /** Returns undefined if there is nothing to resume. */
  async resume(thread: ChatThread, client: ChatClient): Promise<Response | undefined> {
    const { cursor } = client;
    const mayBeMissed = this.#options.replayFinished || (await thread.loadMarker.isSet());
    if (!cursor && !mayBeMissed && (await thread.isIdle())) return undefined;
    const conversation = await thread.load();
    const { answerId, replies } = currentTurn(conversation);
    // Another tab has sent the next message, so this client's answer has ended.
    if (cursor && cursor.answerId !== answerId && !undeliveredQuestion(conversation, cursor.answerId))
      return this.#respond(thread, { ...conversation, interrupts: [] }, { ...client, runId: undefined });
    // An answer that ended while its client was reconnecting may have failed, which only its run shows.
    const runId = unfinishedRunId(conversation) ?? (cursor && (await thread.findFailedRunId()));
    if (!runId && !cursor && !conversation.undelivered && !(replies.length > 0 && mayBeMissed)) return undefined;
    const maxWaitMs = Math.max(cursor ? 0 : minResumeWaitMs, this.#options.maxWaitMs);
    return this.#respond(thread, conversation, { ...client, runId, maxWaitMs });
  }

  async #sendMessage(thread: ChatThread, { kind, message }: MessageSubmission, client: ChatClient): Promise<Response> {
    const response =
      kind === "send" && !this.#options.steering && (await this.#sendToIdleChat(thread, message, client));
    if (response) return response;
    let conversation = await thread.load();
    const stored = conversation.messages.find(({ id }) => id === message.id);
    if (stored && (stored.role !== "user" || stored.backgroundResult))
      throw invalid("message.id", "is already used by an assistant or tool message; use a new ID");
    if (stored && kind === "send") {
      // The request was repeated, for example by a proxy.
      const { question, replies } = lastTurn(conversation);
      if (question !== stored)
        throw new AgentmaticError("AlreadyExists", "This message was already sent. Reload the chat.");
      if (conversation.runId || conversation.undelivered || replies.length > 0)
        return this.#respond(thread, conversation, { ...client, runId: unfinishedRunId(conversation) });
    }
    if (this.#options.steering && kind === "send" && conversation.interrupts.length === 0)
      return await this.#steer(thread, conversation, message, client);
    // `useChat` only disconnects on stop(), so the previous answer may still be running.
    if (isBusy(conversation)) {
      await thread.stop();
      conversation = await thread.load();
    }
    const { messages, uncommitted } = conversation;
    const question = kind === "regenerate" && stored ? stored : message;
    const position = messages.findIndex(({ id }) => id === message.id);
    const kept = position < 0 ? messages : messages.slice(0, position);
    const removals = messages.slice(kept.length + 1).map(({ id }) => removeMessage(id!));
    // Uncommitted results are added first, because only messages in the state can be removed.
    const input = [...uncommitted, question, ...removals];
    const run = await thread.send(input);
    return this.#follow(thread, { messages: [...kept, question], uncommitted: [], interrupts: [] }, run, client);
  }

  /** Handles the usual case, a new message after a finished answer, with one read: admission finds any unfinished run. */
  async #sendToIdleChat(
    thread: ChatThread,
    message: MessageSubmission["message"],
    client: ChatClient,
  ): Promise<Response | undefined> {
    const { messages, isUnfinished } = await thread.loadCheckpoint();
    if (isUnfinished || messages.some(({ id }) => id === message.id)) return undefined;
    const run = await thread.sendIfIdle(message);
    return (
      run && this.#follow(thread, { messages: [...messages, message], uncommitted: [], interrupts: [] }, run, client)
    );
  }

  /** An idle chat takes this path too, so that two simultaneous messages cannot cancel each other. */
  async #steer(
    thread: ChatThread,
    { messages, undelivered = 0 }: ChatConversation,
    message: MessageSubmission["message"],
    client: ChatClient,
  ): Promise<Response> {
    if (undelivered >= maxUndeliveredMessages) {
      const text = `${undelivered} messages are already waiting for the agent. Wait for its answer, or stop it.`;
      throw new AgentmaticError("ResourceExhausted", text);
    }
    const run = await thread.send([message], "hold");
    const conversation = { messages: [...messages, message], uncommitted: [], interrupts: [], undelivered: 1 };
    return this.#follow(thread, conversation, run, { ...client, isNewRun: false, queuedRunId: run.runId });
  }

  async #answerInterrupts(thread: ChatThread, submission: ResumeSubmission, client: ChatClient): Promise<Response> {
    const conversation = await thread.loadQuestions();
    if (conversation.waits?.some((wait) => isStaffApproval(wait) && submission.decisions.has(wait.id)))
      throw staffOnlyError();
    const answers = conversation.interrupts
      .map((interrupt) => [interrupt.id, answerTo(interrupt, submission)] as const)
      .filter(([, answer]) => answer !== undefined);
    if (answers.length === 0)
      throw new AgentmaticError(
        "Conflict",
        "This chat has no pending interrupt or tool approval that matches the answer. Reload the chat.",
      );
    const run = await thread.resume(Object.fromEntries(answers), hasNestedApproval(conversation));
    // A wake run may come first, and the new run does not stream its results.
    const isNewRun = !conversation.runId && !conversation.waits?.length;
    return this.#follow(thread, conversation, run, { ...client, submission, isNewRun });
  }

  #follow(
    thread: ChatThread,
    conversation: ChatConversation,
    { runId, end }: RunHandle,
    options: Partial<AnswerOptions> & ChatClient,
  ): Response {
    // A failure is reported even if the client has left.
    end.then((ended) => this.#errors.reportFailure(ended)).catch(() => undefined);
    return this.#respond(thread, conversation, { isNewRun: true, ...options, runId });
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

function isBusy(conversation: ChatConversation): boolean {
  return Boolean(unfinishedRunId(conversation) || conversation.undelivered);
}

/** Whether an approval request belongs to a call that the conversation does not have. */
function hasNestedApproval(conversation: ChatConversation): boolean {
  const parts = lastTurn(conversation).replies.flatMap(({ content }): readonly MessagePart[] => content);
  const calls = parts.filter((part) => part.type === "tool-call");
  return conversation.interrupts
    .flatMap((interrupt) => approvalOf(interrupt) ?? [])
    .some(({ toolCallId, tool }) => !calls.some((call) => call.toolCallId === toolCallId && call.toolName === tool));
}
