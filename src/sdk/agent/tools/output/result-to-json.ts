/** Converts a tool's return value to JSON for the model. */
import type { JSONValue } from "@ai-sdk/provider";
import { isCommand } from "../../../../engine/graph/command.ts";
import { AgentmaticError } from "../../../../errors.ts";

/** Values nested deeper than this are assumed to be circular. */
const maxDepth = 100;
/** Shared references are expanded at every occurrence, so a small object graph can grow exponentially. */
const maxValues = 1_000_000;
/** What an error recommends in place of the most common values that JSON lacks. */
const replacements: Readonly<Record<string, string>> = {
  Map: "Object.fromEntries(map)",
  Set: "[...set]",
  Uint8Array: "text, or a file in a ToolOutput",
  ArrayBuffer: "text, or a file in a ToolOutput",
};

/**
 * Converts a value like `JSON.stringify`: it calls `toJSON` and omits `undefined` fields. A bigint, NaN and the infinities
 * become their text, which loses nothing, whereas `null` would hide them.
 *
 * @throws `StateNotSerializable`, with the path, for values that JSON cannot preserve: Map, Set, bytes, functions and
 * symbols.
 */
export function toJson(value: unknown, path: string, depth = 0, visited = { values: 0 }): JSONValue {
  if (++visited.values > maxValues) throw notSerializableError(path, `exceeds the limit of ${maxValues} values`);
  if (value === null || value === undefined) return null;
  if (typeof value === "string" || typeof value === "boolean") return value;
  if (typeof value === "number" && Number.isFinite(value)) return value;
  if (typeof value === "number" || typeof value === "bigint") return String(value);
  if (typeof value !== "object") throw notSerializableError(path, `is a ${typeof value}`);
  if (depth > maxDepth)
    throw notSerializableError(path, `is nested deeper than ${maxDepth} levels, or contains itself`);
  if ("toJSON" in value && typeof value.toJSON === "function") return toJson(value.toJSON(), path, depth + 1, visited);
  // `Array.from` also visits the holes of sparse arrays, which become null.
  if (Array.isArray(value))
    return Array.from(value, (item, index) => toJson(item, `${path}[${index}]`, depth + 1, visited));
  const kind = Object.prototype.toString.call(value).slice(8, -1);
  if (kind !== "Object") throw notSerializableError(path, `is of type ${kind}`, replacements[kind]);
  // LangGraph.js tools may return a Command. Reject it here, because it would be silently ignored.
  if (isCommand(value)) throw notSerializableError(path, "is a Command");
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return Object.fromEntries(fields.map(([key, field]) => [key, toJson(field, `${path}.${key}`, depth + 1, visited)]));
}

function notSerializableError(path: string, problem: string, replacement = "plain values"): AgentmaticError {
  const message = `${path}: ${problem}, which cannot be sent to a model as JSON; return ${replacement}. The tool has already run, and resuming the run does not repeat it.`;
  return new AgentmaticError("StateNotSerializable", message, { details: { path } });
}
