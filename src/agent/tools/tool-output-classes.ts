import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { checkResultParts } from "../messages.ts";

type Content = Extract<LanguageModelV4ToolResultOutput, { type: "content" }>;

/**
 * A tool result with images or other files. Return it from a tool's `execute`.
 *
 * @throws `InvalidArgument` if a part is malformed.
 * @example
 * ```ts
 * return new ToolOutput([{ type: "file", mediaType: "image/png", data: { type: "data", data: base64 } }]);
 * ```
 */
export class ToolOutput {
  readonly parts: Content["value"];

  constructor(parts: Content["value"]) {
    checkResultParts(parts, "ToolOutput");
    this.parts = parts;
  }

  /** Returns a copy that starts with a text part. */
  prependText(text: string): ToolOutput {
    return new ToolOutput([{ type: "text", text }, ...this.parts]);
  }
}

/** A tool result without files that is already in the model's format. */
export class PreparedOutput {
  readonly output: LanguageModelV4ToolResultOutput;

  constructor(output: LanguageModelV4ToolResultOutput) {
    this.output = output;
  }

  /** The result without its wrapper. A denial has no value, and is returned whole. */
  get value(): unknown {
    return "value" in this.output ? this.output.value : this.output;
  }
}

/**
 * Fails the run with its `cause` when a finished tool's result cannot be converted for the model. The tool's side
 * effects have already happened, so neither its retry policy nor the model may call it again.
 */
export class ResultConversionError extends Error {
  constructor(cause: unknown) {
    super("The tool finished, but its result could not be converted for the model", { cause });
  }
}
