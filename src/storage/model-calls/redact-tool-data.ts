/** Prompts repeat each tool's input and output, so the redaction paths `arguments` and `result` also apply inside messages. */
import { isObject } from "../../run/request/field-validators.ts";
import { type ContentRecorder, redactedMarker } from "../../run/telemetry/tracing/content-recorder.ts";

/** Accepts a message of the AI SDK or LangChain, or one of its parts. Values of more than `maxChars` are redacted whole. */
export function redactToolData(item: unknown, redactor: ContentRecorder, maxChars: number): unknown {
  const visit = (child: unknown) => redactToolData(child, redactor, maxChars);
  if (Array.isArray(item)) return item.map(visit);
  if (!isObject(item)) return item;
  const redact = (value: unknown, path: "arguments" | "result"): unknown =>
    value === undefined ? undefined : JSON.parse(redactor.wholeText(value, [path], maxChars) ?? `"${redactedMarker}"`);
  const { type, status, content, output } = item;
  if ("args" in item) return { ...item, args: redact(item.args, "arguments") };
  if ("input" in item) return { ...item, input: redact(item.input, "arguments") };
  if ("result" in item) return { ...item, result: redact(item.result, "result") };
  if (isObject(output)) return { ...item, output: { ...output, value: redact(output.value, "result") } };
  if (type === "tool" && status === "error")
    return { ...item, content: (typeof content === "string" && redactor.message(content)) || redactedMarker };
  if (type === "tool") return { ...item, content: redact(content, "result") };
  return {
    ...item,
    content: visit(content),
    tool_calls: visit(item.tool_calls),
    invalid_tool_calls: visit(item.invalid_tool_calls),
  };
}
