import type { Json, JsonObject } from "../run/request/json-types.ts";

/**
 * Joins the selected fields of a value into the text to embed. A path is `$` for the whole value, or steps such as
 * `author.name`, `sections[*].text` and `revisions[-1]`. Missing fields are skipped.
 */
export function embeddingText(value: JsonObject, paths: readonly string[]): string {
  return paths
    .flatMap((path) =>
      select(
        value,
        path.split(/[.[\]]/).filter((step) => step !== "" && step !== "$"),
      ),
    )
    .map((field) => (typeof field === "string" ? field : JSON.stringify(field)))
    .join("\n");
}

function select(value: Json | undefined, [step, ...rest]: readonly string[]): Json[] {
  if (value === undefined || value === null) return [];
  if (step === undefined) return [value];
  if (typeof value !== "object") return [];
  if (step === "*") return Object.values(value).flatMap((child) => select(child, rest));
  if (Array.isArray(value)) return /^-?\d+$/.test(step) ? select(value.at(Number(step)), rest) : [];
  return Object.hasOwn(value, step) ? select((value as JsonObject)[step], rest) : [];
}
