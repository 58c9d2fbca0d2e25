import type { ToolResultOutput } from "@ai-sdk/provider-utils";
import { invalid } from "../../../errors.ts";

export type SdkPart = Extract<ToolResultOutput, { type: "content" }>["value"][number];

/** For URL parts without a media type, which providers need in order to tell documents from images. */
const mediaTypesByExtension: ReadonlyMap<string, string> = new Map([
  ["pdf", "application/pdf"],
  ["png", "image/png"],
  ["jpg", "image/jpeg"],
  ["jpeg", "image/jpeg"],
  ["gif", "image/gif"],
  ["webp", "image/webp"],
]);

/** Rewrites the older part types of a tool result, which the AI SDK still accepts, as `file` parts. */
export function upgradeResultPart(part: SdkPart): object {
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
