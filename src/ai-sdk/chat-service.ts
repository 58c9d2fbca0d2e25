import { AgentmaticError, invalid } from "../errors.ts";
import { removeMessage } from "../graph/state/messages-channel.ts";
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
    return conversation.runId || replaysFinished ? this.#replay(thread, conversation) : undefined;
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
    if (conversation.runId) {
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
    this.#share(run.runId, answer, answer.follow(run));
    return answer.replay();
  }

  async #answerInterrupts(thread: ChatThread, submission: ResumeSubmission): Promise<Response> {
    const conversation = await thread.load();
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
    this.#share(run.runId, answer, answer.follow(run));
    return answer.continuation();
  }

  #replay(thread: ChatThread, conversation: ChatConversation): Response {
    const { runId } = conversation;
    const shared = runId && this.#answers.get(runId);
    if (shared) return shared.replay();
    const answer = new AssistantAnswerStream(thread, conversation, this.#options);
    if (runId) this.#share(runId, answer, answer.join(runId));
    else answer.finish();
    return answer.replay();
  }

  #share(runId: string, answer: AssistantAnswerStream, ended: Promise<void>): void {
    this.#answers.set(runId, answer);
    const release = () => this.#answers.delete(runId);
    ended.then(release, release);
  }
}
