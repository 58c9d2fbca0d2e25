/** Converts the result of an AI SDK tool's `toModelOutput`. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import type { ToolResultOutput } from "@ai-sdk/provider-utils";
import { invalid } from "../../../../errors.ts";
import { upgradeResultPart } from "../../prompt/upgrade-result-part.ts";
import { ToolOutput } from "./multimodal-tool-output.ts";
import { PreparedOutput } from "./to-tool-output.ts";

type Part = ToolOutput["parts"][number];

export function fromSdkOutput(output: ToolResultOutput): ToolOutput | PreparedOutput {
  if (typeof output?.type !== "string")
    throw invalid("toModelOutput", 'must return an output such as { type: "text", value }');
  if (output.type === "content") return new ToolOutput(output.value.map((part) => upgradeResultPart(part) as Part));
  return new PreparedOutput(output as LanguageModelV4ToolResultOutput);
}
