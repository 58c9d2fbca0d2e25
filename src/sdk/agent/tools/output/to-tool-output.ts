/** Converts a tool's return value to the output that the model receives. */
import type { LanguageModelV4ToolResultOutput } from "@ai-sdk/provider";
import type { Tool } from "../tool.ts";
import { ToolOutput } from "./multimodal-tool-output.ts";
import { toJson } from "./result-to-json.ts";

export function toToolOutput({ name }: Tool, result: unknown): LanguageModelV4ToolResultOutput {
  if (typeof result === "string") return { type: "text", value: result };
  if (result instanceof ToolOutput) return { type: "content", value: result.parts };
  try {
    if (result instanceof PreparedOutput) {
      return toJson(result.output, `tool "${name}": output`) as LanguageModelV4ToolResultOutput;
    }
    return { type: "json", value: toJson(result, `tool "${name}": result`) };
  } catch (thrown) {
    throw new ResultConversionError(thrown);
  }
}

/** The conversation still shows the original arguments, so the result must tell the model that they were edited. */
export function toEditedToolOutput(tool: Tool, result: unknown, editedInput: unknown): LanguageModelV4ToolResultOutput {
  if (result instanceof ToolOutput) return toToolOutput(tool, result.prependText(JSON.stringify({ editedInput })));
  const output = toToolOutput(tool, { editedInput, result: unwrapResult(result) });
  const isError = result instanceof PreparedOutput && result.output.type.startsWith("error");
  return isError && output.type === "json" ? { ...output, type: "error-json" } : output;
}

export function unwrapResult(result: unknown): unknown {
  if (result instanceof ToolOutput) return result.parts;
  return result instanceof PreparedOutput ? result.value : result;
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
