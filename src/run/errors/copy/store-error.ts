/**
 * The form in which a caught error is stored and replayed. It has the names of the error's classes and a copy of its data, but neither
 * its methods nor the request that an HTTP client has attached.
 */

import { AgentmaticError, type ErrorCode } from "../../../errors.ts";
import { removeLikelyKeys } from "../../../util/client-keys.ts";
import { readProperty } from "../../../util/read-property.ts";
import { findHttpStatuses } from "../http-status.ts";
import {
  findBuiltInClassName,
  listSubclassPrototypes,
  restoreClasses,
  type StoredClasses,
  simpleClasses,
  storeClasses,
  suppressedClass,
} from "./error-classes.ts";
import { type CopyBudget, createCopyBudget, ErrorDataCopier, maxNestedErrors, restoreMember } from "./error-data.ts";
import { selectHttpFields } from "./stored-response.ts";

export interface StoredError extends StoredClasses {
  /** The built-in class that the error extends, or `AgentmaticError`. */
  readonly class: string;
  readonly name: string;
  readonly message: string;
  /** Before release 0.7, these are only primitives and the HTTP response. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly cause?: StoredThrown;
  readonly errors?: readonly StoredThrown[];
  /** Set if the error has lost data, or before release 0.7 its class. */
  readonly isPartial?: true;
}

export type StoredThrown = { readonly error: StoredError } | { readonly value: unknown };

/** The records of replayed errors. Copying such an error again would apply this process's redaction to what an earlier one has acted on. */
export const recordsByError: WeakMap<object, StoredError> = new WeakMap();

/** The restored errors that lack data or a class of their originals. */
export const partialErrors: WeakSet<object> = new WeakSet();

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

export function restoreError(stored: StoredError): Error {
  const error = createError(stored);
  const define = (key: string, value: unknown, enumerable: boolean) =>
    Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true });
  restoreClasses(error, stored);
  if (error.name !== stored.name) define("name", stored.name, false);
  if (stored.cause) define("cause", restoreThrown(stored.cause), false);
  for (const [key, value] of Object.entries(stored.fields)) define(key, restoreMember(key, value, restoreError), true);
  if (stored.isPartial) partialErrors.add(error);
  // The stack of the replay would be misleading.
  define("stack", `${stored.name}: ${stored.message}`, false);
  return error;
}

/** Restores the stored error of a call, which `replaceByStoredForm` then delivers exactly as it is stored. */
export function restoreCallError(stored: StoredError): Error {
  const error = restoreError(stored);
  recordsByError.set(error, stored);
  return error;
}

/** An object with a message serves as an error, so it keeps its fields even if it is an instance. Any other instance may be a client. */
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

function createError({ class: className, name, message, fields, errors = [] }: StoredError): Error {
  if (className === "AgentmaticError") return new AgentmaticError(fields.code as ErrorCode, message);
  if (className === "AggregateError") return new AggregateError(errors.map(restoreThrown), message);
  if (className === suppressedClass?.name)
    return new suppressedClass(restoreThrown(errors[0]!), restoreThrown(errors[1]!), message);
  if (className === "DOMException") return new DOMException(message, name);
  return new (simpleClasses.find((type) => type.name === className) ?? Error)(message);
}

export function restoreThrown(stored: StoredThrown): unknown {
  return "error" in stored ? restoreError(stored.error) : restoreMember("", stored.value, restoreError);
}
