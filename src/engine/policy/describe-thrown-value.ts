/** Turns any value that a node throws into a readable message or error. */
import { readProperty } from "../../util/read-property.ts";

const maxMessageChars = 4_000;
const maxListedErrors = 5;

/**
 * Returns a readable message for any thrown value. Arbitrary object fields are omitted because they may contain state.
 */
export function describeThrown(thrown: unknown): string {
  return truncate(plainText(thrown, 0));
}

function plainText(thrown: unknown, depth: number): string {
  if (typeof thrown === "string") return `a string was thrown: ${thrown}`;
  if (typeof thrown === "function") return "a non-error was thrown: a function";
  if (thrown === null || typeof thrown !== "object") return `a non-error was thrown: ${String(thrown)}`;
  const message = readProperty(thrown, "message");
  const name = readProperty(thrown, "name");
  const value = typeof message === "string" && message !== "" ? message : typeof name === "string" ? name : "";
  const errors = readProperty(thrown, "errors");
  if (!Array.isArray(errors) || errors.length === 0 || depth > 0)
    return value || "an object without a message was thrown";
  const parts = errors.slice(0, maxListedErrors).map((error) => plainText(error, depth + 1));
  if (errors.length > maxListedErrors) parts.push(`and ${errors.length - maxListedErrors} more`);
  return `${value || "several errors"} (${parts.join("; ")})`;
}

function truncate(text: string): string {
  return text.length <= maxMessageChars ? text : `${text.slice(0, maxMessageChars)}…`;
}

/** Wraps a thrown value in an `Error` if it is unsafe to inspect, as a revoked proxy is. */
export function toReadableError(thrown: unknown): unknown {
  try {
    if ((typeof thrown !== "object" && typeof thrown !== "function") || thrown === null) return thrown;
    if (!(thrown instanceof Error) && !("name" in thrown && "message" in thrown)) return thrown;
    const { name, message } = thrown as { name: unknown; message: unknown };
    if (typeof name === "string" && typeof message === "string") return thrown;
  } catch {
    // A proxy trap or getter threw, so fall through and wrap the value.
  }
  return new Error("The thrown value cannot be read as an error", { cause: thrown });
}
