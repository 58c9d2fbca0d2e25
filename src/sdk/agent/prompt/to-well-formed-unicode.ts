/**
 * Replaces unpaired surrogates in all strings and keys of a JSON-like value, because providers reject them as invalid
 * JSON. They appear wherever text is cut in the middle of an emoji. A well-formed value is returned without copying.
 */
export function toWellFormed<Value>(value: Value): Value {
  if (isWellFormed(value)) return value;
  if (typeof value === "string") return value.toWellFormed() as Value;
  if (Array.isArray(value)) return value.map(toWellFormed) as Value;
  return Object.fromEntries(Object.entries(value as object).map(toWellFormed)) as Value;
}

function isWellFormed(value: unknown): boolean {
  if (typeof value === "string") return value.isWellFormed();
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return true;
  if (Array.isArray(value)) return value.every(isWellFormed);
  return Object.keys(value).every((key) => key.isWellFormed() && isWellFormed((value as Record<string, unknown>)[key]));
}
