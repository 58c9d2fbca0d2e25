/** A turn records each callback of the AI SDK as a task, and its response as events. These functions keep what its author wrote. */
import type { JsonValue } from "@bufbuild/protobuf";
import { isInternalTask } from "../../../../src/run/api/run-labels.ts";
import { isObject, type RunTask } from "../../api/messages.ts";

/** Leaves out callbacks that have succeeded, and reduces model and tool calls to their content. */
export function simplifyTurnTasks(tasks: readonly RunTask[]): RunTask[] {
  return tasks.flatMap((task) => {
    const { name, status, resultJson = "null" } = task;
    if (!isInternalTask(task)) return task;
    if (name !== "model" && !name.startsWith("tool ") && status === "succeeded") return [];
    const record = readPath(JSON.parse(resultJson), "value", "value");
    const content = name === "model" ? readModelResponse(record) : readToolCall(record);
    const { id: _id, from: _from, ...shown } = task;
    return content === undefined ? shown : { ...shown, resultJson: JSON.stringify(content) };
  });
}

/** Returns the text that a turn's UI stream has sent, or undefined for any other output. */
export function readTurnText(output: JsonValue): string | undefined {
  const segments = readPath(output, "agentmatic.response", "segments");
  if (!Array.isArray(segments)) return undefined;
  const steps = segments.map((segment) => {
    const events = String(readPath(segment, "data")).match(/(?<=^data: )\{"type":"text-delta".*$/gm) ?? [];
    return events.map((event) => JSON.parse(event).delta).join("");
  });
  return steps.filter(Boolean).join("\n\n") || undefined;
}

function readModelResponse(record: JsonValue | undefined): JsonValue | undefined {
  const parts = readPath(record, "parts") ?? readPath(record, "content");
  if (!Array.isArray(parts)) return record;
  const ofType = (pattern: RegExp) => parts.filter(isObject).filter(({ type }) => pattern.test(String(type)));
  const text = ofType(/^text(-delta)?$/)
    .map(({ delta, text }) => delta ?? text)
    .join("");
  const calls = ofType(/^tool-call$/).map(({ toolName = null }) => toolName);
  return calls.length > 0 ? { ...(text && { text }), calls } : text;
}

function readToolCall(record: JsonValue | undefined): JsonValue | undefined {
  const [input, output] = [readPath(record, "input"), readPath(record, "outcome", "value")];
  return input === undefined || output === undefined ? record : { input, output };
}

function readPath(value: JsonValue | undefined, ...keys: string[]): JsonValue | undefined {
  return keys.reduce((inner, key) => (isObject(inner) ? inner[key] : undefined), value);
}
