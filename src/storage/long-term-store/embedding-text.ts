import type { Json, JsonObject } from "../../run/request/json-types.ts";

/** Bounds the size of an item and the cost of embedding it. */
export const maxEmbeddingsPerItem = 32;

/**
 * Returns the texts to embed: the selected fields, joined or separate. A path is `$` for the whole value, or steps such as
 * `author.name`, `sections[*].text`, `revisions[-1]` and `{title,author.name}`. Missing fields are skipped. If there are
 * too many separate ones, neighbors share a text.
 */
export function embeddingTexts(value: JsonObject, paths: readonly string[], separateFields = false): string[] {
  const fields = paths
    .flatMap((path) => select(value, parsePath(path)))
    .map((field) => (typeof field === "string" ? field : JSON.stringify(field)));
  const texts = (separateFields ? [...new Set(fields)] : [fields.join("\n")]).filter(Boolean);
  const length = Math.min(texts.length, maxEmbeddingsPerItem);
  const startOf = (group: number) => Math.floor((group * texts.length) / length);
  return Array.from({ length }, (_, group) => texts.slice(startOf(group), startOf(group + 1)).join("\n"));
}

function parsePath(path: string): string[] {
  return (path.match(/\{[^{}]*\}|[^.[\]{]+/g) ?? []).filter((step) => step !== "$");
}

function select(value: Json | undefined, [step, ...rest]: readonly string[]): Json[] {
  if (value === undefined || value === null) return [];
  if (step === undefined) return [value];
  if (typeof value !== "object") return [];
  if (step.startsWith("{"))
    return step
      .slice(1, -1)
      .split(",")
      .filter((path) => path.trim())
      .flatMap((path) => select(value, [...parsePath(path.trim()), ...rest]));
  if (step === "*") return Object.values(value).flatMap((child) => select(child, rest));
  if (Array.isArray(value)) return /^-?\d+$/.test(step) ? select(value.at(Number(step)), rest) : [];
  return Object.hasOwn(value, step) ? select((value as JsonObject)[step], rest) : [];
}
