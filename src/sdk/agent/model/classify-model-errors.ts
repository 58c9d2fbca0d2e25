/** Classifies failed model requests. Errors are matched by shape, because each provider has its own copy of the SDK. */

import { codeOf, isTransientError } from "../../../engine/policy/error-classification.ts";
import { AgentmaticError } from "../../../errors.ts";
import { readProperty } from "../../../util/read-property.ts";

const rejectionStatuses: ReadonlySet<unknown> = new Set([400, 413, 415, 422]);

/** The errors that provider packages throw when they cannot convert a prompt. */
const conversionErrorNames: ReadonlySet<unknown> = new Set([
  "AI_UnsupportedFunctionalityError",
  "AI_InvalidPromptError",
  "AI_InvalidDataContentError",
  "AI_NoSuchProviderReferenceError",
  "AI_TypeValidationError",
  "InvalidCharacterError",
  "TypeError",
]);

/** Providers share no error code for an oversized prompt, so their messages have to be matched. */
const contextLengthPatterns: readonly RegExp[] = [
  /context[ _](length|window|size|limit)/i, // OpenAI, Anthropic, Mistral, llama.cpp
  /(prompt|input) is too long/i, // Anthropic, Bedrock
  /token count.{0,40}(exceeds|only supports)/i, // Gemini, Vertex AI
  /too many (input )?tokens(?!, please wait)/i, // Cohere, but not Bedrock's throttling
  /maximum prompt length|reduce the length/i, // xAI, Groq
  /model token limit|range of input length|prompt exceeds max/i, // Kimi, Qwen, GLM
  /string_above_max_length/, // OpenAI, for a single huge message
];

/** Anthropic reports billing problems with status 400, and Gemini an invalid key. No prompt can fix them. */
const accountErrorPattern = /credit balance is too low|reached your specified.{0,20}usage limits|API key not valid/i;

/** Returns true for server errors, lost connections and broken responses. */
export function isRetryableModelError(thrown: unknown): boolean {
  const status = readProperty(thrown, "statusCode");
  if (typeof status === "number" && status >= 400) return status >= 500 || status === 408 || status === 409;
  if (codeOf(thrown) === "Unavailable" || readProperty(thrown, "isRetryable") === true) return true;
  switch (readProperty(thrown, "name")) {
    case "AI_APICallError":
      // The request succeeded, but its body could not be read.
      return status === 200;
    case "AI_JSONParseError":
    case "AI_EmptyResponseBodyError":
    case "AI_InvalidResponseDataError":
      return true;
    case "TypeError":
      return isTransientError(thrown);
    default:
      return readProperty(thrown, "code") === "ECONNRESET";
  }
}

/** Returns true if the prompt does not fit the model's context window or the provider's request size limit. */
export function isContextLengthError(thrown: unknown): boolean {
  const status = readProperty(thrown, "statusCode");
  if (status === 413) return true;
  // OpenAI's answer to a request that alone exceeds the account's tokens per minute. Waiting never helps.
  if (status === 429) return mentions(thrown, /request too large/i);
  if (status !== undefined && !rejectionStatuses.has(status)) return false;
  return contextLengthPatterns.some((pattern) => mentions(thrown, pattern));
}

/** Returns true if the request failed in a way that the content of the prompt can explain. */
export function isPromptRejection(thrown: unknown): boolean {
  if (mentions(thrown, accountErrorPattern)) return false;
  if (isContextLengthError(thrown) || rejectionStatuses.has(readProperty(thrown, "statusCode"))) return true;
  if (codeOf(thrown) === "Unsupported") return true;
  return conversionErrorNames.has(readProperty(thrown, "name")) && !isRetryableModelError(thrown);
}

/** Servers report a file URL that they cannot fetch in many ways, so only failures with a known cause are excluded. */
export function mayBeFileError(thrown: unknown): boolean {
  const status = readProperty(thrown, "statusCode");
  if (status === 401 || status === 429 || mentions(thrown, accountErrorPattern)) return false;
  return !AgentmaticError.is(
    thrown,
    "BudgetExceeded",
    "ResidencyViolation",
    "ResourceExhausted",
    "FailedPrecondition",
    "InvalidArgument",
  );
}

/** Identifies a failure in a log. The message is left out, because providers quote prompts and API keys in it. */
export function toLogFields(thrown: unknown): Record<string, unknown> {
  const status = readProperty(thrown, "statusCode");
  return { error: codeOf(thrown) ?? readProperty(thrown, "name"), ...(typeof status === "number" && { status }) };
}

/** Infers the HTTP status of a stream's error part, for provider packages that pass on the vendor's raw error. */
export function inferStreamErrorStatus(error: unknown): number | undefined {
  const status = Number(readProperty(error, "statusCode") ?? readProperty(error, "code"));
  if (status >= 400 && status < 600) return status;
  if (readProperty(error, "type") === "overloaded_error") return 529;
  return mentions(error, /too many \w+, please wait/i) ? 429 : undefined;
}

export function mentions(thrown: unknown, pattern: RegExp): boolean {
  return ["message", "responseBody"].some((field) => pattern.test(String(readProperty(thrown, field))));
}
