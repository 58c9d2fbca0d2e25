/** Converts the result of an AI SDK tool's `toModelOutput`. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import type { ToolResultOutput } from "@ai-sdk/provider-utils";
import { invalid } from "../../errors.ts";
import { PreparedOutput, ToolOutput } from "./tool-output-classes.ts";

type SdkPart = Extract<ToolResultOutput, { type: "content" }>["value"][number];
type Part = ToolOutput["parts"][number];

export function fromSdkOutput(output: ToolResultOutput): ToolOutput | PreparedOutput {
  if (typeof output?.type !== "string")
    throw invalid("toModelOutput", 'must return an output such as { type: "text", value }');
  if (output.type === "content") return new ToolOutput(output.value.map((part) => fromSdkPart(part) as Part));
  return new PreparedOutput(output as LanguageModelV4ToolResultOutput);
}

/** Rewrites the older part types, which the SDK still accepts, as `file` parts. */
function fromSdkPart(part: SdkPart): object {
  const mediaType = part.type.startsWith("image") ? "image" : "application";
  switch (part.type) {
    case "file-data":
    case "image-data":
      return { ...part, type: "file", data: { type: "data", data: part.data } };
    case "file-url":
    case "image-url": {
      const { url, ...rest } = part;
      return { mediaType, ...rest, type: "file", data: { type: "url", url: new URL(url) } };
    }
    case "file-reference":
    case "image-file-reference":
      return { type: "file", mediaType, data: { type: "reference", reference: part.providerReference } };
    case "file":
      if (part.data.type !== "data" || typeof part.data.data === "string") return part;
      return { ...part, data: { type: "data", data: new Uint8Array(part.data.data) } };
    default:
      return part;
  }
}
