import { isStaffApproval, staffOnlyError } from "../engine/interrupts/tool-approval-positions.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { removeMessage } from "../graph/state/messages-channel.ts";
import { baseRunId } from "../run/chain-links.ts";
import type { ChatThread } from "./chat-thread.ts";
import {
  answerTo,
  type MessageSubmission,
  parseChatSubmission,
  type ResumeSubmission,
} from "./parse-chat-submission.ts";
import { type ChatConversation, lastTurn } from "./split-chat-turns.ts";
import { toUIMessages, type UIMessage } from "./ui-messages.ts";
import { type AnswerOptions, AssistantAnswerStream } from "./ui-stream/assistant-answer-stream.ts";

interface ChatServiceOptions extends AnswerOptions {
  readonly replayFinished?: boolean;
}

/** A page that reconnects has asked to wait, and no `sendMessage` is pending on the response. */
const minResumeWaitMs = 60_000;

/** Carries out authorized chat requests. Only the tokens of unfinished answers are kept in this process. */
export class ChatService {
  readonly #options: ChatServiceOptions;
  /** By run ID. All readers of a run share one answer, so that a reloaded page gets the earlier tokens too. */
  readonly #answers: Map<string, AssistantAnswerStream> = new Map();

  constructor(options: ChatServiceOptions) {
    this.#options = options;
  }

  async history(thread: ChatThread): Promise<readonly UIMessage[]> {
    return toUIMessages(await thread.load(), this.#options);
  }

  async send(thread: ChatThread, body: Readonly<Record<string, unknown>>): Promise<Response> {
    const submission = parseChatSubmission(body);
    return await (submission.kind === "resume"
      ? this.#answerInterrupts(thread, submission)
      : this.#sendMessage(thread, submission));
  }

  /** Returns undefined if there is nothing to resume. */
  async resume(thread: ChatThread): Promise<Response | undefined> {
    const conversation = await thread.load();
    const replaysFinished = this.#options.replayFinished && lastTurn(conversation).replies.length > 0;
    return unfinishedRunId(conversation) || replaysFinished
      ? this.#replay(thread, conversation, minResumeWaitMs)
      : undefined;
  }

  async #sendMessage(thread: ChatThread, { kind, message }: MessageSubmission): Promise<Response> {
    let conversation = await thread.load();
    const stored = conversation.messages.find(({ id }) => id === message.id);
    if (stored && stored.role !== "user")
      throw invalid("message.id", "is already used by an assistant or tool message; use a new ID");
    if (stored && kind === "send") {
      // The request was repeated, for example by a proxy.
      const { question, replies } = lastTurn(conversation);
      if (question !== stored)
        throw new AgentmaticError("AlreadyExists", "This message was already sent. Reload the chat.");
      if (conversation.runId || replies.length > 0) return this.#replay(thread, conversation);
    }
    // `useChat` only disconnects on stop(), so the previous answer may still be running.
    if (unfinishedRunId(conversation)) {
      await thread.stop();
      conversation = await thread.load();
    }
    const { messages, uncommitted } = conversation;
    const question = kind === "regenerate" && stored ? stored : message;
    const position = messages.findIndex(({ id }) => id === message.id);
    const kept = position < 0 ? messages : messages.slice(0, position);
    const removals = messages.slice(kept.length + 1).map(({ id }) => removeMessage(id!));
    // Uncommitted results are added first, because only messages in the state can be removed.
    const run = await thread.send([...uncommitted, question, ...removals]);
    const answer = new AssistantAnswerStream(
      thread,
      { messages: [...kept, question], uncommitted: [], interrupts: [] },
      this.#options,
    );
    this.#share(answerKey(thread, run.runId), answer, answer.follow(run));
    return answer.replay();
  }

  async #answerInterrupts(thread: ChatThread, submission: ResumeSubmission): Promise<Response> {
    const conversation = await thread.load();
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
    const run = await thread.resume(Object.fromEntries(answers));
    const answer = new AssistantAnswerStream(thread, conversation, this.#options, submission.decisions);
    this.#share(answerKey(thread, run.runId), answer, answer.follow(run));
    return answer.continuation();
  }

  #replay(thread: ChatThread, conversation: ChatConversation, minWaitMs = 0): Response {
    const runId = unfinishedRunId(conversation);
    const shared = conversation.runId && this.#answers.get(answerKey(thread, conversation.runId));
    if (shared) return shared.replay();
    const maxWaitMs = Math.max(minWaitMs, this.#options.maxWaitMs);
    const answer = new AssistantAnswerStream(thread, conversation, { ...this.#options, maxWaitMs });
    if (runId) this.#share(answerKey(thread, runId), answer, answer.join(runId));
    else answer.finish();
    return answer.replay();
  }

  #share(key: string, answer: AssistantAnswerStream, ended: Promise<void>): void {
    this.#answers.set(key, answer);
    const release = () => this.#answers.get(key) === answer && this.#answers.delete(key);
    ended.then(release, release);
  }
}

/** Returns the run of an answer that will continue without this client. */
function unfinishedRunId({ runId, pausedRunId, interrupts }: ChatConversation): string | undefined {
  return runId ?? (interrupts.length === 0 ? pausedRunId : undefined);
}

/** Wake runs continue the same answer. Staff see other approval requests than the customer does. */
function answerKey({ isStaff }: ChatThread, runId: string): string {
  return `${isStaff}/${baseRunId(runId)}`;
}
