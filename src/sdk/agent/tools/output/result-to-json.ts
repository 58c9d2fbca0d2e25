/** Converts a tool's return value to JSON for the model. */

import type { JSONValue } from "@ai-sdk/provider";
import { isCommand } from "../../../../engine/graph/command.ts";
import { AgentmaticError } from "../../../../errors.ts";
import { isPlainObject } from "../../../../run/request/field-validators.ts";
import { toSafeMessage } from "../../../../util/safe-error.ts";
import { isCredential } from "../../../../util/secrets/credential-names.ts";

/** Values nested deeper than this are assumed to be circular. */
const maxDepth = 100;
/** Shared references are expanded at every occurrence, so a small object graph can grow exponentially. */
const maxValues = 1_000_000;
/** What an error recommends in place of the most common values that JSON lacks. */
const replacements: Readonly<Record<string, string>> = {
  Map: "Object.fromEntries(map)",
  Set: "[...set]",
  ArrayBuffer: "text, or a file in a ToolOutput",
};

interface Walk {
  values: number;
  /** How many class instances enclose the current value. */
  instances: number;
}

/**
 * Converts a value like `JSON.stringify`: it calls `toJSON` and omits `undefined` fields. A bigint, NaN and the infinities
 * become their text, which loses nothing, whereas `null` would hide them.
 *
 * @throws `StateNotSerializable`, with the path, for values that JSON cannot preserve: Map, Set, ArrayBuffer, functions and
 * symbols. Inside a class instance, such as a driver's result, these are a library's own, and are dropped as `JSON.stringify` does.
 */
export function toJson(value: unknown, path: string, depth = 0, walk: Walk = { values: 0, instances: 0 }): JSONValue {
  if (++walk.values > maxValues) throw notSerializableError(path, `exceeds the limit of ${maxValues} values`);
  if (value === null || isOmitted(value, walk)) return null;
  if (typeof value === "string" || typeof value === "boolean") return value;
  if (typeof value === "number" && Number.isFinite(value)) return value;
  if (typeof value === "number" || typeof value === "bigint") return String(value);
  if (typeof value !== "object") throw notSerializableError(path, `is a ${typeof value}`);
  if (depth > maxDepth)
    throw notSerializableError(path, `is nested deeper than ${maxDepth} levels, or contains itself`);
  if ("toJSON" in value && typeof value.toJSON === "function") return toJson(value.toJSON(), path, depth + 1, walk);
  // `Array.from` also visits the holes of sparse arrays, which become null.
  if (Array.isArray(value))
    return Array.from(value, (item, index) => toJson(item, `${path}[${index}]`, depth + 1, walk));
  const kind = Object.prototype.toString.call(value).slice(8, -1);
  const hasFields = kind === "Object" || kind === "Error" || (ArrayBuffer.isView(value) && "length" in value);
  if (!hasFields && walk.instances === 0) throw notSerializableError(path, `is of type ${kind}`, replacements[kind]);
  // LangGraph.js tools may return a Command. Reject it here, because it would be silently ignored.
  if (isCommand(value)) throw notSerializableError(path, "is a Command");
  const isInstance = Number(!isPlainObject(value));
  walk.instances += isInstance;
  const fields = listFields(value, kind).filter(([, field]) => !isOmitted(field, walk));
  const json = Object.fromEntries(
    fields.map(([key, field]) => [key, toJson(field, `${path}.${key}`, depth + 1, walk)]),
  );
  walk.instances -= isInstance;
  return json;
}

function isOmitted(value: unknown, { instances }: Walk): boolean {
  return value === undefined || (instances > 0 && (typeof value === "function" || typeof value === "symbol"));
}

/** An error's message is not enumerable, and the model needs it. Its other objects may be requests with keys, except a schema's issues. */
function listFields(value: object, kind: string): [string, unknown][] {
  if (kind !== "Error") return Object.entries(value);
  const { name, message } = value as Error;
  const isKept = ([key, field]: [string, unknown]) =>
    key === "issues" || (Object(field) !== field && !isCredential(key, field));
  const fields = Object.fromEntries(Object.entries(value).filter(isKept));
  return Object.entries({ name, ...fields, message: toSafeMessage(String(message), value) });
}

function notSerializableError(path: string, problem: string, replacement = "plain values"): AgentmaticError {
  const message = `${path}: ${problem}, which cannot be sent to a model as JSON; return ${replacement}. The tool has already run, and resuming the run does not repeat it.`;
  return new AgentmaticError("StateNotSerializable", message, { details: { path } });
}
