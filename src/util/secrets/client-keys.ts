/** Finds the keys of a model's client, and removes them from text. Providers and proxies quote them in error messages. */
import { discardIfPromise } from "../discard-if-promise.ts";
import { listEnvironmentNames, readEnvironmentVariable } from "../optional-runtime-apis.ts";
import { readProperty } from "../read-property.ts";

export const keyName: RegExp = /(key|token|secret|password|authorization)$/i;
const redacted = "[redacted]";

/** AI SDK providers keep a function that returns their request headers. Returns none if the client hides them. */
export function findClientKeys(client: unknown): string[] {
  const source = readProperty(readProperty(client, "config"), "headers");
  try {
    const headers = typeof source === "function" ? source() : source;
    if (discardIfPromise(headers)) return [];
    return Object.entries(headers ?? {}).flatMap(([name, value]) =>
      typeof value === "string" && /auth|key|token|secret/i.test(name) ? value.replace(/^\w+ +/, "") || [] : [],
    );
  } catch {
    // The provider has no key, which is also why the call failed.
    return [];
  }
}

/** Edits a model's error, which may become the run's and reach its user. Shorter keys are placeholders, such as `none`. */
export function withoutClientKeys(thrown: unknown, client: unknown): unknown {
  const keys = findClientKeys(client).filter(({ length }) => length >= 6);
  if (thrown instanceof Error && keys.length > 0) removeKeysInside(thrown, keys, new Set());
  return thrown;
}

/** Removes keys from fields and causes, which the run's error includes. The request is skipped: it is not stored, and may be in use. */
function removeKeysInside(holder: object, keys: readonly string[], visited: Set<object>): void {
  visited.add(holder);
  for (const name of holder instanceof Error
    ? ["stack", "message", "cause", ...Object.keys(holder)]
    : Object.keys(holder)) {
    const value = /^(?:request|config|options)/.test(name) ? undefined : readProperty(holder, name);
    if (typeof value === "string") Reflect.set(holder, name, removeKeys(value, keys));
    const isData = value instanceof Error || Array.isArray(value) || readProperty(value, "constructor") === Object;
    if (isData && !visited.has(value as object)) removeKeysInside(value as object, keys, visited);
  }
}

export function findEnvironmentKeys(): string[] {
  return listEnvironmentNames().flatMap((name) => (keyName.test(name) && readEnvironmentVariable(name)) || []);
}

/**
 * Removes keys from the message of whatever a node threw, whose client is unknown. Most such errors quote no key and must stay
 * useful, so words of unknown shape go only if the error is about authentication.
 */
export function removeLikelyKeys(
  message: string,
  thrown: unknown,
  environmentKeys: readonly string[] = findEnvironmentKeys(),
): string {
  const isRandom = (word: string) => /\d/.test(word) && /[a-z]/i.test(word);
  const keys = environmentKeys.filter((key) => key.length >= (isRandom(key) ? 6 : 16));
  const text = removeKeys(message, keys).replace(/\bsk-[\w*-]{8,}/g, (word) =>
    /[\d*A-Z]/.test(word) ? redacted : word,
  );
  const status = readProperty(thrown, "status") ?? readProperty(thrown, "statusCode");
  if (status !== 401 && !/api.?key|bearer /i.test(text)) return text;
  return text.replace(/[\w+*-]{6,}/g, (word) => (isRandom(word) ? redacted : word));
}

/** A short key is removed only as a whole word, because its letters occur in other words too. */
export function removeKeys(text: string, keys: Iterable<string>): string {
  const forms = [...keys].flatMap((key) => [key, encodeURIComponent(key.toWellFormed())]);
  const patterns = forms
    .sort((a, b) => b.length - a.length)
    .map((key) => {
      const literal = key.replace(/\W/g, "\\$&");
      return key.length < 8 ? `(?<![a-zA-Z\\d])${literal}(?![a-zA-Z\\d])` : literal;
    });
  return patterns.length > 0 ? text.replace(new RegExp(patterns.join("|"), "g"), redacted) : text;
}
