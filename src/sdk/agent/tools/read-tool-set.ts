/** Reads an agent's `tools` option. */
import { invalid } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { type AiSdkTool, fromAiSdkTool } from "./ai-sdk-tool.ts";
import { checkToolName, type Tool } from "./tool.ts";

/** A list of tools, or a record of tools by name. AI SDK function tools have no name, so they need a record. */
export type ToolSet = readonly (Tool | AiSdkTool)[] | Readonly<Record<string, Tool | AiSdkTool>>;

/** Throws `InvalidArgument` with the index or key of an invalid or duplicate tool. */
export function readToolSet(tools: unknown, field: string): readonly Tool[] {
  if (isObject(tools) && !isTool(tools) && !(Symbol.iterator in tools) && !(tools instanceof Promise)) {
    return Object.entries(tools).map(([name, entry]) => {
      checkToolName(name, `${field}.${name}`);
      return readTool(entry, `${field}.${name}`, name);
    });
  }
  if (!Array.isArray(tools)) throw invalid(field, "must be a list of tools, or a record of tools by name");
  const names = new Set<string>();
  return tools.map((entry, index) => {
    const tool = readTool(entry, `${field}[${index}]`);
    if (names.has(tool.name)) throw invalid(`${field}[${index}].name`, `another tool is named "${tool.name}" already`);
    names.add(tool.name);
    return tool;
  });
}

function readTool(entry: unknown, path: string, key?: string): Tool {
  if (isTool(entry)) {
    // Ignoring the AI SDK's option would run the tool without approval.
    if ("needsApproval" in entry && entry.needsApproval && entry.approval === undefined)
      throw invalid(`${path}.needsApproval`, "applies only to AI SDK tools; set approval instead");
    return key === undefined ? entry : { ...entry, name: key };
  }
  if (!isObject(entry) || !("inputSchema" in entry)) throw invalid(path, "must be made by tool({ … })");
  const name = key ?? (entry.type === "provider" ? providerToolName(String(entry.id)) : undefined);
  if (name === undefined)
    throw invalid(path, "is an AI SDK tool, which has no name; pass a record, such as { weather }");
  return fromAiSdkTool(name, entry as unknown as AiSdkTool);
}

function isTool(value: unknown): value is Tool {
  if (!isObject(value)) return false;
  const { name, read, execute, jsonSchema } = value;
  return (
    typeof name === "string" &&
    typeof jsonSchema === "object" &&
    typeof read === "function" &&
    typeof execute === "function"
  );
}

/** Derives `web_search` from `anthropic.web_search_20250305`. */
function providerToolName(id: string): string {
  return id.replace(/^.*\.|_\d{8}$/g, "");
}
