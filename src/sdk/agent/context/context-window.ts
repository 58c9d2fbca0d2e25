/** Decides what the model sees of a conversation during one turn, and reduces it when the provider rejects it. */
import type { LanguageModelV4Prompt } from "@ai-sdk/provider";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError } from "../../../errors.ts";
import { type AgentMessage, type PromptEdits, userMessage } from "../messages.ts";
import {
  isContextLengthError,
  isPromptRejection,
  mayBeFileError,
  toLogFields,
} from "../model/classify-model-errors.ts";
import { hasFiles } from "../model/files/message-files.ts";
import { buildPrompt } from "../prompt/build-prompt.ts";
import type { ContextWindowSettings } from "./context-window-options.ts";
import { limitToolOutput } from "./limit-tool-output.ts";
import {
  addIds,
  applyOmissions,
  findEarlierFileUrls,
  findPromptEdits,
  findUnanswered,
  proposeOmissions,
} from "./omit-rejected-content.ts";
import { type GenerateText, summarizeMessages, summaryMessages } from "./summarize-messages.ts";
import {
  charsPerToken,
  countMessagesToSkip,
  createKeptFilter,
  noteSkippedCalls,
  skipMessages,
} from "./trim-messages.ts";

interface PromptSource {
  readonly modelId: string;
  readonly system: string | undefined;
  readonly messages: readonly AgentMessage[];
  readonly tools: readonly object[] | undefined;
}

/** How many times a rejected prompt is reduced and sent again. */
const maxRepairs = 8;
const minToolOutputChars = 200;
const minSummaryChunkChars = 4_000;

export class ContextWindow {
  readonly #settings: ContextWindowSettings;
  readonly #source: PromptSource;
  readonly #context: NodeContext;
  readonly #generateSummary: GenerateText;
  readonly #storedEdits: PromptEdits;
  /** The edits that later turns inherit if this one succeeds. */
  #edits: PromptEdits;
  /** How many leading messages this turn leaves out. */
  #skipCount: number;
  #maxToolOutputChars: number;
  /** The omissions that apply to this step only. */
  #temporaryEdits: PromptEdits = {};
  #untriedOmissions: PromptEdits[] | undefined;

  constructor(
    settings: ContextWindowSettings,
    source: PromptSource,
    context: NodeContext,
    generateSummary: GenerateText,
  ) {
    this.#settings = settings;
    this.#source = source;
    this.#context = context;
    this.#generateSummary = generateSummary;
    this.#storedEdits = findPromptEdits(source.messages, source.modelId, settings.maxTokens);
    this.#edits = this.#storedEdits;
    this.#skipCount = this.#edits.skipped?.count ?? 0;
    this.#maxToolOutputChars = settings.maxToolOutputChars;
  }

  /** Calls `request` with the prompt, followed by `extra`. Rethrows its error once no repair is left to try. */
  async send<Response>(
    extra: readonly AgentMessage[],
    request: (prompt: LanguageModelV4Prompt) => Promise<Response>,
  ): Promise<Response> {
    const { system, tools } = this.#source;
    const { maxTokens } = this.#settings;
    const { signal, ports, runId } = this.#context;
    if (maxTokens !== Infinity) {
      const preamble = userMessage(`${system ?? ""}${tools ? JSON.stringify(tools) : ""}`);
      const skipCount = this.#skipCount;
      await this.#fit(maxTokens - this.#countTokens([preamble, ...extra]), true);
      if (!this.#settings.summarize && this.#skipCount > skipCount)
        this.#recordCut(this.#edits.skipped?.summary, { maxTokens });
    }
    for (let repairs = 0; ; repairs++) {
      try {
        return await request(buildPrompt(system, [...this.#visibleMessages(), ...extra]));
      } catch (thrown) {
        if (signal.aborted || repairs >= maxRepairs || !(await this.#repair(thrown))) throw thrown;
        const tooLong = isContextLengthError(thrown);
        ports.logger?.log("warn", "The model rejected the prompt; retrying with less history", { runId, tooLong });
      }
    }
  }

  /** Attaches new edits to the response, so that they are checkpointed with it. */
  annotate(response: AgentMessage): AgentMessage {
    return this.#edits === this.#storedEdits ? response : { ...response, promptEdits: this.#edits };
  }

  #visibleMessages(): readonly AgentMessage[] {
    const messages = skipMessages(this.#source.messages, this.#skipCount).map((message) => this.#edit(message));
    const skipped = this.#source.messages.slice(0, this.#skipCount);
    return noteSkippedCalls([...summaryMessages(this.#edits.skipped?.summary), ...messages], skipped);
  }

  #edit(message: AgentMessage): AgentMessage {
    return limitToolOutput(
      applyOmissions(applyOmissions(message, this.#edits), this.#temporaryEdits),
      this.#maxToolOutputChars,
    );
  }

  #countTokens(messages: readonly AgentMessage[] = this.#visibleMessages()): number {
    return messages.reduce((sum, message) => sum + this.#settings.countTokens(message), 0);
  }

  async #repair(thrown: unknown): Promise<boolean> {
    if (!isPromptRejection(thrown)) return mayBeFileError(thrown) && this.#omitFileUrls();
    return isContextLengthError(thrown) ? this.#omitOversizedTurn() || (await this.#halve()) : this.#tryNextOmission();
  }

  /** The error may also be an outage, so a file that the model has already read is sent again in the next step. */
  #omitFileUrls(): boolean {
    const visible = this.#visibleMessages();
    const suspects = findEarlierFileUrls(visible).filter(({ id }) => id !== undefined);
    const unread = findUnanswered(visible).filter((message) => suspects.includes(message));
    if (unread.length > 0) this.#edits = { ...this.#edits, withoutFiles: addIds(this.#edits.withoutFiles, unread) };
    else this.#temporaryEdits = { withoutFiles: addIds([], suspects) };
    return suspects.length > 0;
  }

  #tryNextOmission(): boolean {
    this.#untriedOmissions ??= proposeOmissions(this.#source.messages.slice(this.#skipCount), this.#edits);
    const omission = this.#untriedOmissions.shift();
    if (omission) this.#edits = { ...this.#edits, ...omission };
    return omission !== undefined;
  }

  /** Omits a huge paste or upload that failed its own turn. Trimming past it would lose all the history before it. */
  #omitOversizedTurn(): boolean {
    const visible = this.#visibleMessages();
    const unanswered = findUnanswered(visible).filter(({ id }) => id !== undefined);
    const threshold = this.#countTokens(visible) / (unanswered.length + 1);
    const oversized = unanswered.filter((message) => hasFiles(message) || this.#countTokens([message]) > threshold);
    if (oversized.length === 0) return false;
    this.#edits = { ...this.#edits, withoutContent: addIds(this.#edits.withoutContent, oversized) };
    return true;
  }

  /** Returns false if the prompt cannot get any shorter. */
  async #halve(): Promise<boolean> {
    const tokens = this.#countTokens();
    await this.#fit(tokens / 2);
    // The model's limit is unknown, so without a record of the cut every later turn would start with a rejection.
    if (!this.#settings.summarize && this.#skipCount > 0)
      this.#recordCut(this.#edits.skipped?.summary, { modelId: this.#source.modelId });
    return this.#countTokens() < tokens;
  }

  async #fit(maxTokens: number, leavesRoom = false): Promise<void> {
    if (this.#countTokens() <= maxTokens) return;
    this.#limitToolResults(maxTokens / 2);
    if (this.#countTokens() <= maxTokens) return;
    // Freeing half of the budget lets one cut last for many steps. Each cut costs a summary, or a miss of the provider's prompt cache.
    if (leavesRoom || this.#settings.summarize) this.#trim(maxTokens / 2);
    if (this.#settings.summarize) await this.#summarizeSkipped(maxTokens);
    const summary = summaryMessages(this.#edits.skipped?.summary);
    this.#trim(maxTokens - this.#countTokens(noteSkippedCalls(summary, this.#source.messages)));
  }

  /** Lowers the tool output limit until the latest results, which cannot be trimmed away, fit in `maxTokens`. */
  #limitToolResults(maxTokens: number): void {
    const messages = this.#source.messages.filter(({ isSteering }) => !isSteering);
    const [lastCall, isKept] = [messages.findLastIndex(({ role }) => role !== "tool"), createKeptFilter(messages)];
    const latest = messages.filter(
      (message, index) => index > lastCall || (message.backgroundResult && isKept(message, index)),
    );
    const tokensAt = (chars: number) => this.#countTokens(latest.map((message) => limitToolOutput(message, chars)));
    let maxChars = maxTokens * charsPerToken;
    while (maxChars > minToolOutputChars && tokensAt(maxChars) > maxTokens) maxChars *= 0.75;
    this.#maxToolOutputChars = Math.min(this.#maxToolOutputChars, Math.max(minToolOutputChars, maxChars));
  }

  #trim(maxTokens: number): void {
    const countTokens = (message: AgentMessage) => this.#settings.countTokens(this.#edit(message));
    this.#skipCount = Math.max(this.#skipCount, countMessagesToSkip(this.#source.messages, maxTokens, countTokens));
  }

  /** If the summary fails, this turn goes ahead with plain trimming, and the next one tries again. */
  async #summarizeSkipped(maxTokens: number): Promise<void> {
    const { count = 0, summary: previous } = this.#edits.skipped ?? {};
    const messages = this.#source.messages.slice(count, this.#skipCount).map((message) => this.#edit(message));
    if (messages.length === 0) return;
    const chunkChars = Math.max(minSummaryChunkChars, Math.floor(maxTokens * charsPerToken * 0.75));
    const request = { messages, previous, system: this.#settings.summarize?.system, chunkChars };
    const { signal, ports, runId } = this.#context;
    try {
      this.#recordCut(await summarizeMessages(request, this.#generateSummary), { modelId: this.#source.modelId });
    } catch (thrown) {
      if (signal.aborted || AgentmaticError.is(thrown, "BudgetExceeded", "ResidencyViolation", "FailedPrecondition"))
        throw thrown;
      ports.logger?.log("warn", "Could not summarize the conversation; trimming it instead", {
        runId,
        ...toLogFields(thrown),
      });
    }
  }

  /** @param cause Limits a cut without a summary to the model or the setting that has required it. */
  #recordCut(summary: string | undefined, cause: { modelId: string } | { maxTokens: number }): void {
    const count = this.#skipCount;
    const lastId = this.#source.messages[count - 1]?.id ?? "";
    this.#edits = {
      ...this.#edits,
      skipped: { count, lastId, ...(summary ? { summary } : cause) },
    };
  }
}
