/** Converts an observed model call to the lines that are stored, without credentials and redacted values. */
import type { ModelCall, ObservedModelCall } from "../../run/api/model-call.ts";
import type { Json } from "../../run/request/json-types.ts";
import { type ContentRecorder, maxContentChars, redactedMarker } from "../../run/telemetry/tracing/content-recorder.ts";
import { readProperty } from "../../util/read-property.ts";
import type { Sections } from "./call-documents.ts";
import { CredentialFilter } from "./credential-filter.ts";
import { redactToolData } from "./redact-tool-data.ts";

/** About a million tokens. */
export const maxPromptChars = 4_000_000;
const maxValueChars = 1_000_000;

export function serializeCall(call: ObservedModelCall, redactor: ContentRecorder): Sections<readonly string[]> {
  const { provider, model, graph, node } = call;
  const { settings, tools, credentials } = filterRequest(call, redactor);
  const hasFailed = "thrown" in call;
  const result = hasFailed ? { error: describeError(call, credentials, redactor) } : describeResponse(call, redactor);
  const warnings = filterWarnings(call, credentials, redactor);
  const prompt = call.prompt.map((message) => hideToolData(message, call, redactor));
  return {
    prompt: serializePrompt(prompt, redactor),
    tools: tools.map((tool) => JSON.stringify(tool)),
    details: [JSON.stringify({ provider, model, graph, node, settings, ...result, warnings })],
  };
}

/** Removes the request's credentials. The returned filter knows all of them, so it can find them in the provider's messages. */
function filterRequest(
  call: ObservedModelCall,
  redactor: ContentRecorder,
): { settings: Json; tools: Json[]; credentials: CredentialFilter } {
  const credentials = new CredentialFilter();
  const filter = (value: unknown, path: string[]) => credentials.filterSettings(redactAt(path, value, redactor));
  const settings = filter(call.settings, ["settings"]);
  const tools = (call.tools ?? []).map((tool, index) => filter(tool, ["tools", `[${index}]`]));
  if ("thrown" in call) credentials.addClientKeys(call.client);
  return { settings, tools, credentials };
}

function describeResponse(call: ObservedModelCall, redactor: ContentRecorder): object {
  const { prompt, response, finishReason, usage } = call;
  return {
    response: redactAt(["messages", `[${prompt.length}]`], hideToolData(response, call, redactor), redactor),
    finishReason,
    usage: usage && redactAt(["usage"], usage, redactor),
  };
}

function filterWarnings(call: ObservedModelCall, credentials: CredentialFilter, redactor: ContentRecorder): Json {
  const warnings = (call.warnings ?? []).map((warning, index) =>
    redactAt(["warnings", `[${index}]`], warning, redactor),
  );
  const filterStrings = (_key: string, item: unknown) =>
    typeof item === "string" ? credentials.filterMessage(item) : item;
  return JSON.parse(JSON.stringify(warnings, filterStrings));
}

/** Applies the operator's redaction paths and callback to a value that traces have at `path`. */
function redactAt(path: string[], value: unknown, redactor: ContentRecorder): Json {
  return JSON.parse(redactor.wholeText(value, path, maxValueChars) ?? omitted(maxValueChars));
}

/** Redacts the tool arguments and results in a message. A summarization call quotes them as text, where no path can match. */
function hideToolData(message: unknown, { quotesData }: ObservedModelCall, redactor: ContentRecorder): unknown {
  if (!redactor.redacts) return message;
  if (quotesData) return { role: readProperty(message, "role"), content: redactedMarker };
  return redactToolData(message, redactor, maxPromptChars);
}

function serializePrompt(prompt: readonly unknown[], redactor: ContentRecorder): string[] {
  let remainingChars = maxPromptChars;
  return prompt.map((message, index) => {
    const line = redactor.wholeText(message, ["messages", `[${index}]`], remainingChars);
    remainingChars -= line?.length ?? 0;
    return line ?? omitted(maxPromptChars);
  });
}

function omitted(maxChars: number): string {
  return JSON.stringify(`[omitted: over the capture limit of ${maxChars} characters]`);
}

function describeError(
  { thrown, model }: ObservedModelCall,
  credentials: CredentialFilter,
  redactor: ContentRecorder,
): ModelCall["error"] {
  const status = readProperty(thrown, "statusCode") ?? readProperty(thrown, "status");
  if (status === 401 || status === 403)
    return { status, message: "The provider denied access. Its message is not stored, because it may quote the key." };
  const text = String(readProperty(thrown, "message") ?? thrown).slice(0, 2 * maxContentChars);
  const filtered = credentials.filterError(text, model);
  const message =
    filtered === undefined
      ? "The provider's message is not stored, because it may quote the key."
      : (redactor.message(filtered) ?? redactedMarker);
  return { message, ...(typeof status === "number" && { status }) };
}
