/** Converts the result of an AI SDK tool's `toModelOutput`. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import type { ToolResultOutput } from "@ai-sdk/provider-utils";
import { invalid } from "../../../errors.ts";
import { ToolOutput } from "./multimodal-tool-output.ts";
import { PreparedOutput } from "./to-tool-output.ts";

type SdkPart = Extract<ToolResultOutput, { type: "content" }>["value"][number];
type Part = ToolOutput["parts"][number];

/** For URL parts without a media type, which providers need in order to tell documents from images. */
const mediaTypesByExtension: ReadonlyMap<string, string> = new Map([
  ["pdf", "application/pdf"],
  ["png", "image/png"],
  ["jpg", "image/jpeg"],
  ["jpeg", "image/jpeg"],
  ["gif", "image/gif"],
  ["webp", "image/webp"],
]);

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
      const { url: href, ...rest } = part;
      const url = new URL(href);
      const inferred = mediaTypesByExtension.get(url.pathname.toLowerCase().split(".").at(-1)!);
      return { mediaType: inferred ?? mediaType, ...rest, type: "file", data: { type: "url", url } };
    }
    case "file-reference":
    case "image-file-reference": {
      const { providerReference: reference, ...rest } = part;
      return { mediaType, ...rest, type: "file", data: { type: "reference", reference } };
    }
    case "file-id":
    case "image-file-id": {
      const { fileId: reference, ...rest } = part;
      // The result is stored, and may later go to another provider's model.
      if (typeof reference === "string") throw invalid("fileId", "must name its provider, as in { openai: id }");
      return { mediaType, ...rest, type: "file", data: { type: "reference", reference } };
    }
    default:
      return part;
  }
}
