import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import { readResultParts } from "../../messages.ts";
import type { FilePart, ImagePart } from "../../model-message-types.ts";

type Content = Extract<LanguageModelV4ToolResultOutput, { type: "content" }>;

/**
 * A tool result with images or other files. Return it from a tool's `execute`.
 *
 * @throws `InvalidArgument` if a part is malformed.
 * @example
 * ```ts
 * return new ToolOutput([{ type: "file", mediaType: "image/png", data: bytes }]);
 * ```
 */
export class ToolOutput {
  readonly parts: Content["value"];

  constructor(parts: readonly (Content["value"][number] | FilePart | ImagePart)[]) {
    this.parts = readResultParts(parts, "ToolOutput") as Content["value"];
  }

  /** Returns a copy that starts with a text part. */
  prependText(text: string): ToolOutput {
    return new ToolOutput([{ type: "text", text }, ...this.parts]);
  }
}
