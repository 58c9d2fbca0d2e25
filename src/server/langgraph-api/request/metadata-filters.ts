/** Matches a resource's metadata against the filters of searches and authorization handlers. */

import { isObject } from "../../../run/request/field-validators.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import { canonicalJson, listTerms, metadataTerms } from "../../../run/request/metadata.ts";
import { type DocumentSummary, hasTerms } from "../../../run/store/document-summaries.ts";
import { coversField, isPartial } from "../../../storage/long-term-store/item-summary.ts";

/** For each metadata key, an equal value, `{ $eq }` or `{ $contains }`. */
export type AuthFilter = Readonly<Record<string, unknown>>;

/** No record has this term, because it is no hash. */
const absentTerm = "none";

/** An unknown operator or an undefined value matches nothing, so that a mistake in a handler denies access. */
export function matchesFilter(metadata: JsonObject, filter: AuthFilter): boolean {
  return Object.entries(filter).every(([key, condition]) => {
    const operators = operatorsOf(condition);
    return operators.length > 0 && operators.every(([name, operand]) => applyOperator(name, metadata[key], operand));
  });
}

/** Returns the index terms that a thread has if and only if it matches the filter. */
export function filterTerms(filter: AuthFilter): string[] {
  return Object.entries(filter).flatMap(([key, condition]) => {
    const terms = operatorsOf(condition).flatMap(([name, operand]) => {
      if (name === "$eq" && operand !== undefined) return metadataTerms({ [key]: operand as Json });
      const items = [operand].flat();
      if (name !== "$contains" || items.includes(undefined)) return [absentTerm];
      // Any item implies the list's own term, which comes last and is too common to be worth looking up.
      return listTerms(key, items as Json[]).slice(0, items.length > 0 ? -1 : undefined);
    });
    return terms.length > 0 ? terms : [absentTerm];
  });
}

/** Returns a test that is false only if the summarized item cannot match the filter. */
export function createSummaryFilter(
  filter: AuthFilter,
): (summary: DocumentSummary, mayLackFields?: boolean) => boolean {
  const conditions = Object.entries(filter).map(([name, condition]) => ({
    name,
    terms: filterTerms({ [name]: condition }),
  }));
  return (summary, mayLackFields = false) =>
    conditions.every(({ name, terms }) =>
      coversField(summary, name) ? hasTerms(summary, terms) : mayLackFields || isPartial(summary),
    );
}

function operatorsOf(condition: unknown): [name: string, operand: unknown][] {
  return isObject(condition) ? Object.entries(condition) : [["$eq", condition]];
}

function applyOperator(name: string, actual: Json | undefined, operand: unknown): boolean {
  if (name === "$eq") return isEqual(actual, operand);
  if (name !== "$contains" || !Array.isArray(actual)) return false;
  return [operand].flat().every((wanted) => actual.some((item) => isEqual(item, wanted)));
}

/** Returns the conditions that a metadata index can answer. */
export function equalityConditions(filter: AuthFilter): JsonObject {
  const entries = Object.entries(filter).map(([key, condition]) => [
    key,
    isObject(condition) ? condition.$eq : condition,
  ]);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

export function hasEntries(object: unknown, wanted: JsonObject = {}): boolean {
  return Object.entries(wanted).every(([key, value]) => isObject(object) && isEqual(object[key], value));
}

function isEqual(actual: unknown, wanted: unknown): boolean {
  return wanted !== undefined && canonicalJson(actual as Json) === canonicalJson(wanted as Json);
}
