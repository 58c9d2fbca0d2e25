/**
 * The form in which a caught error is stored and replayed. It has the names of the error's classes and a copy of its data, but neither
 * its methods nor the request that an HTTP client has attached.
 */

import { AgentmaticError } from "../../../errors.ts";
import { readProperty } from "../../../util/read-property.ts";
import { removeLikelyKeys } from "../../../util/secrets/client-keys.ts";
import { findHttpStatuses } from "../http-status.ts";
import { findBuiltInClassName, listSubclassPrototypes, storeClasses, suppressedClass } from "./error-classes.ts";
import { type CopyBudget, createCopyBudget, ErrorDataCopier, maxNestedErrors } from "./error-data.ts";
import { recordsByError, type StoredError, type StoredThrown } from "./restore-error.ts";
import { selectHttpFields } from "./stored-response.ts";

export function storeError(error: Error, budget: CopyBudget = createCopyBudget()): StoredError {
  const record = recordsByError.get(error);
  if (record) return record;
  const copier = new ErrorDataCopier(budget, findHttpStatuses(error)[0]?.status, (each) => storeError(each, budget));
  const storeNested = (nested: unknown): StoredThrown =>
    nested instanceof Error && !budget.parents.includes(nested) && budget.errors-- > 0
      ? { error: storeError(nested, budget) }
      : { value: copyValue(nested, copier) };
  budget.parents.push(error);
  const isOwn = AgentmaticError.is(error);
  const message = removeLikelyKeys(String(error.message), error, budget.environmentKeys);
  const stored: StoredError = {
    class: isOwn ? "AgentmaticError" : findBuiltInClassName(error),
    ...storeClasses(error),
    name: String(error.name),
    message,
    fields: { ...copyFields(error, message, copier), ...(isOwn && { details: error.details }) },
    ...(error.cause !== undefined && { cause: storeNested(error.cause) }),
    ...(error instanceof AggregateError && { errors: error.errors.slice(0, maxNestedErrors).map(storeNested) }),
    ...(suppressedClass &&
      error instanceof suppressedClass && { errors: [error.error, error.suppressed].map(storeNested) }),
    ...(copier.hasLostData && { isPartial: true }),
  };
  budget.parents.pop();
  return stored;
}

/** Like `storeError`, for any thrown value. */
export function storeThrown(thrown: unknown, budget: CopyBudget = createCopyBudget()): StoredThrown {
  if (thrown instanceof Error) return { error: storeError(thrown, budget) };
  const copier = new ErrorDataCopier(budget, findHttpStatuses(thrown)[0]?.status, (each) => storeError(each, budget));
  return { value: copyValue(thrown, copier) };
}

/** Copies the fields of any object with a `message`, even a class instance. Other instances may be clients, so theirs are dropped. */
function copyValue(value: unknown, copier: ErrorDataCopier): unknown {
  if (value instanceof Error || typeof readProperty(value, "message") !== "string") return copier.copyMember("", value);
  // The message of an error from another realm is not enumerable.
  const names = [...Object.keys(value as object), "name", "message"];
  const entries = names.map((name) => [name, copier.copyMember(name, readProperty(value, name))]);
  return Object.fromEntries(entries.filter(([, copy]) => copy !== undefined));
}

function copyFields(error: Error, message: string, copier: ErrorDataCopier): Record<string, unknown> {
  const httpFields = selectHttpFields(error, copier);
  const entries = listFieldNames(error).flatMap((name): [string, unknown][] => {
    if (typeof httpFields[name] === "object") return [];
    const value = readProperty(error, name);
    // Type guards test with `in`, so a field stays although it is undefined.
    if (value === undefined) return Object.hasOwn(error, name) && !(name in httpFields) ? [[name, value]] : [];
    const copy = name === "message" ? message : copier.copyMember(name, value);
    return copy === undefined ? [] : [[name, copy]];
  });
  return { ...httpFields, ...Object.fromEntries(entries) };
}

/** Libraries hide a property to keep it out of logs, so hidden ones are left out. Zod hides `issues` only because its message has them. */
function listFieldNames(error: Error): string[] {
  const getters = listSubclassPrototypes(Object.getPrototypeOf(error)).flatMap((prototype) =>
    Object.entries(Object.getOwnPropertyDescriptors(prototype)).flatMap(([name, { get }]) =>
      get && name !== "name" && name !== "message" ? name : [],
    ),
  );
  const isStoredApart = (name: string) =>
    name === "stack" || name === "cause" || (name === "errors" && error instanceof AggregateError);
  return [...new Set([...Object.keys(error), "issues", ...getters])].filter((name) => !isStoredApart(name));
}
