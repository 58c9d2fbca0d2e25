import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { checkResultParts } from "../../messages.ts";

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
