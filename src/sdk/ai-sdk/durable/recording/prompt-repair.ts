/**
 * Leaves out of an agent's prompts what its provider rejects, so that one bad message cannot fail every later turn. Until
 * the first rejection on a thread, the model gets the SDK's prompt as it is.
 */
import type { LanguageModelV4CallOptions, LanguageModelV4Prompt as Prompt } from "@ai-sdk/provider";
import { isPlainObject } from "../../../../run/request/field-validators.ts";
import { readProperty } from "../../../../util/read-property.ts";
import { hash } from "../../../../util/string-hash.ts";
import { ContextWindow } from "../../../agent/context/context-window.ts";
import { readContextWindow } from "../../../agent/context/context-window-options.ts";
import { type AgentMessage, userMessage } from "../../../agent/messages.ts";
import { isContextLengthError } from "../../../agent/model/classify-model-errors.ts";
import { omittedFileNote, replaceFiles } from "../../../agent/model/files/message-files.ts";
import { isRunLevelError } from "../../../agent/tools/execute-with-policies.ts";
import { type CallRecorder, type Outcome, unwrap } from "./call-recorder.ts";

type Download = (files: readonly { readonly url: URL }[]) => PromiseLike<readonly unknown[]>;

export class PromptRepair {
  readonly #recorder: CallRecorder;
  /** The errors of the current step's downloads, by URL. */
  readonly #failedDownloads: Map<string, unknown> = new Map();

  constructor(recorder: CallRecorder) {
    this.#recorder = recorder;
  }

  /** The SDK would fail the step for any file of the history that has expired. `send` decides instead. */
  wrapDownload(download: Download | undefined): Download {
    return (files) => {
      const { sdk } = this.#recorder.options;
      const fetchOne = async (file: { readonly url: URL }) => {
        try {
          return (await (download ?? (sdk.createDownload() as unknown as Download))([file]))[0];
        } catch (thrown) {
          if (isRunLevelError(thrown) || this.#recorder.context.signal.aborted) throw thrown;
          this.#failedDownloads.set(String(file.url), thrown);
          return null;
        }
      };
      this.#failedDownloads.clear();
      return Promise.all(files.map(fetchOne));
    };
  }

  /** @param hasOpened Whether the provider has accepted the request, so that its prompt cannot explain a failure. */
  async send<Response>(
    modelId: string,
    given: LanguageModelV4CallOptions,
    request: (options: LanguageModelV4CallOptions) => Promise<Response>,
    hasOpened: () => boolean = () => false,
  ): Promise<Response> {
    const recorder = this.#recorder;
    if (!recorder.isAgent) return await request(given);
    const options =
      this.#failedDownloads.size > 0 ? { ...given, prompt: this.#omitFailedDownloads(given.prompt) } : given;
    // An error that is returned is final. The SDK retries those that it knows to be transient.
    const attempt = (prompt: Prompt): Promise<Outcome<Response>> =>
      request({ ...options, prompt }).then(
        (value) => ({ value }),
        (error: unknown) => {
          if (hasOpened() || options.abortSignal?.aborted || readProperty(error, "isRetryable") === true)
            return { error };
          throw error;
        },
      );
    if (recorder.promptEdits) return unwrap(await this.#sendRepaired(modelId, options, attempt));
    return unwrap(
      await attempt(options.prompt).catch((error) => this.#sendRepaired(modelId, options, attempt, { error })),
    );
  }

  async #sendRepaired<Response>(
    modelId: string,
    { prompt, tools }: LanguageModelV4CallOptions,
    attempt: (prompt: Prompt) => Promise<Outcome<Response>>,
    rejection?: { readonly error: unknown },
  ): Promise<Outcome<Response>> {
    const recorder = this.#recorder;
    const system = prompt.filter(({ role }) => role === "system");
    const source = { modelId, system: undefined, messages: this.#identify(prompt), tools };
    const window = new ContextWindow(readContextWindow(), source, recorder.context, async () => "");
    let pending = rejection;
    const outcome = await window.send([], (repaired) => {
      const known = pending;
      pending = undefined;
      // The first prompt differs from the rejected one only if it has a truncated tool result.
      const isWorthSending = !known || (isContextLengthError(known.error) && hasTruncatedResult(repaired, prompt));
      return isWorthSending ? attempt([...system, ...repaired]) : Promise.reject(known.error);
    });
    if ("value" in outcome)
      recorder.promptEdits = window.annotate(userMessage("")).promptEdits ?? recorder.promptEdits ?? {};
    return outcome;
  }

  /** Edits refer to messages by ID. The SDK's have none, so their content and its number of repetitions identify them. */
  #identify(prompt: Prompt): AgentMessage[] {
    const counts = new Map<string, number>();
    const { promptEdits, steeringCount } = this.#recorder;
    const steering = prompt
      .filter(({ role }) => role === "user")
      .toReversed()
      .slice(0, steeringCount);
    return prompt.flatMap((message) => {
      if (message.role === "system") return [];
      const key = hash(JSON.stringify(message.content, summarizeValue));
      counts.set(key, (counts.get(key) ?? 0) + 1);
      const marks = {
        ...(promptEdits && { promptEdits }),
        ...(steering.includes(message) && { isSteering: true as const }),
      };
      return { ...message, id: `${key}/${counts.get(key)}`, ...marks };
    });
  }

  /** The sender of a file in the current turn gets the error. */
  #omitFailedDownloads(prompt: Prompt): Prompt {
    const start = prompt.findLastIndex(({ role }) => role === "user");
    return prompt.map((message, index) =>
      replaceFiles(message, (file) => {
        const url = file.data.type === "url" ? String(file.data.url) : "";
        if (!this.#failedDownloads.has(url)) return file;
        if (index >= start) throw this.#failedDownloads.get(url);
        return omittedFileNote(file);
      }),
    );
  }
}

function hasTruncatedResult(repaired: Prompt, original: Prompt): boolean {
  const resultChars = (prompt: Prompt) =>
    JSON.stringify(
      prompt.flatMap(({ role, content }) => (role === "tool" ? content : [])),
      summarizeValue,
    ).length;
  return resultChars(repaired) < resultChars(original);
}

/** A message has other provider options and another order of keys when it comes from the thread. */
function summarizeValue(key: string, value: unknown): unknown {
  if (key === "providerOptions") return undefined;
  if (value instanceof Uint8Array) return value.length;
  return isPlainObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;
}
