/**
 * The form in which a caught error is stored and replayed. Built-in errors and ours keep their class, and any other error gets
 * the built-in class that it extends. Only primitive fields and the HTTP response are kept, because HTTP clients attach requests with API keys.
 */

import { AgentmaticError, type ErrorCode } from "../../errors.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";
import { removeLikelyKeys } from "../../util/client-keys.ts";
import { restoreResponse, selectHttpFields } from "./stored-response.ts";

export interface StoredError {
  readonly class: string;
  readonly name: string;
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
  readonly cause?: StoredThrown;
  readonly errors?: readonly StoredThrown[];
  /** Set if the error has lost its class or a field. */
  readonly isPartial?: true;
}

type StoredThrown = { readonly error: StoredError } | { readonly value: unknown };

const builtInClasses = [TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError];
/** Node 22 lacks this class. */
const suppressedClass = globalThis.SuppressedError as SuppressedErrorConstructor | undefined;
const describingField = /^(code|status|statusCode|type|name|message)$/;
/** How many causes and aggregated errors are kept. */
const maxNestedErrors = 100;

/** The errors that `replaceByStoredForm` has replaced, by their replacements. */
const originals: WeakMap<object, unknown> = new WeakMap();

const partialErrors: WeakSet<object> = new WeakSet();

export function storeError(error: Error, budget: { left: number } = { left: maxNestedErrors }): StoredError {
  const storeNested = (nested: unknown): StoredThrown =>
    nested instanceof Error && budget.left-- > 0
      ? { error: storeError(nested, budget) }
      : { value: storeValue(nested) };
  const fields = { ...selectHttpFields(error), ...selectPrimitiveFields(error) };
  const isOwn = AgentmaticError.is(error);
  const type =
    [AggregateError, DOMException, suppressedClass, ...builtInClasses].find((each) => each && error instanceof each) ??
    Error;
  return {
    ...(!isOwn && (losesFields(error) || error.constructor !== type) && { isPartial: true }),
    class: isOwn ? "AgentmaticError" : type.name,
    name: String(error.name),
    message: removeLikelyKeys(String(error.message), error),
    fields: isOwn ? { ...fields, details: error.details } : fields,
    ...(error.cause !== undefined && { cause: storeNested(error.cause) }),
    ...(error instanceof AggregateError && { errors: error.errors.slice(0, maxNestedErrors).map(storeNested) }),
    ...(suppressedClass &&
      error instanceof suppressedClass && { errors: [error.error, error.suppressed].map(storeNested) }),
  };
}

export function restoreError(stored: StoredError): Error {
  const error = createError(stored);
  const define = (key: string, value: unknown, enumerable: boolean) =>
    Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true });
  if (error.name !== stored.name) define("name", stored.name, false);
  if (stored.cause) define("cause", restoreThrown(stored.cause), false);
  for (const [key, value] of Object.entries(stored.fields))
    define(key, key === "response" ? restoreResponse(value) : value, true);
  if (stored.isPartial) partialErrors.add(error);
  // The stack of the replay would be misleading.
  define("stack", `${stored.name}: ${stored.message}`, false);
  return error;
}

/** Returns what a replay would throw instead, so that the first execution cannot act on more than a replay can. */
export function replaceByStoredForm(thrown: unknown): unknown {
  if (!(thrown instanceof Error)) return thrown;
  const replacement = Object.assign(restoreError(storeError(thrown)), { stack: thrown.stack });
  originals.set(replacement, thrown);
  return replacement;
}

/** Whether a replayed error differs from the original in a way that a `catch` block may depend on. */
export function isPartialError(thrown: unknown): boolean {
  return partialErrors.has(thrown as object);
}

/** Undoes `replaceByStoredForm`, for retry policies and the run's error. */
export function originalError(thrown: unknown): unknown {
  return originals.get(thrown as object) ?? thrown;
}

function createError({ class: className, name, message, fields, errors = [] }: StoredError): Error {
  if (className === "AgentmaticError") return new AgentmaticError(fields.code as ErrorCode, message);
  if (className === "AggregateError") return new AggregateError(errors.map(restoreThrown), message);
  if (className === suppressedClass?.name)
    return new suppressedClass(restoreThrown(errors[0]!), restoreThrown(errors[1]!), message);
  if (className === "DOMException") return new DOMException(message, name);
  return new (builtInClasses.find((type) => type.name === className) ?? Error)(message);
}

function restoreThrown(stored: StoredThrown): unknown {
  return "error" in stored ? restoreError(stored.error) : stored.value;
}

/** A plain object may be a response or a configuration, so only the fields that describe an error are kept. */
function storeValue(value: unknown): unknown {
  if (!isPlainObject(value)) return isPrimitive(value) ? value : undefined;
  const fields = Object.entries(selectPrimitiveFields(value)).filter(([name]) => describingField.test(name));
  return Object.fromEntries(
    fields.map(([name, field]) => [name, typeof field === "string" ? removeLikelyKeys(field, value) : field]),
  );
}

function losesFields(error: Error): boolean {
  const { cause } = error;
  if (isPlainObject(cause) && Object.keys(storeValue(cause)!).length < Object.keys(cause).length) return true;
  return Object.entries(error).some(([name, value]) => name !== "cause" && !isPrimitive(value));
}

function selectPrimitiveFields(object: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(object).filter(([, value]) => isPrimitive(value)));
}

function isPrimitive(value: unknown): boolean {
  return Object(value) !== value && typeof value !== "symbol";
}
