/** Rebuilds an error from its stored form. Clients need only this half, so it does not import the code that stores one. */
import { AgentmaticError, type ErrorCode } from "../../../errors.ts";
import { isPlainObject } from "../../request/field-validators.ts";
import { restoreClasses, type StoredClasses, simpleClasses, suppressedClass } from "./error-classes.ts";

type Fields = Record<string, unknown>;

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

/** The only key of an object that stands for an error. */
export const errorTag = "agentmatic.error";

export function restoreError(stored: StoredError): Error {
  const error = createError(stored);
  const define = (key: string, value: unknown, enumerable: boolean) =>
    Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true });
  restoreClasses(error, stored);
  if (error.name !== stored.name) define("name", stored.name, false);
  if (stored.cause) define("cause", restoreThrown(stored.cause), false);
  for (const [key, value] of Object.entries(stored.fields)) define(key, restoreMember(key, value), true);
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

function createError({ class: className, name, message, fields, errors = [] }: StoredError): Error {
  if (className === "AgentmaticError") return new AgentmaticError(fields.code as ErrorCode, message);
  if (className === "AggregateError") return new AggregateError(errors.map(restoreThrown), message);
  if (className === suppressedClass?.name)
    return new suppressedClass(restoreThrown(errors[0]!), restoreThrown(errors[1]!), message);
  if (className === "DOMException") return new DOMException(message, name);
  return new (simpleClasses.find((type) => type.name === className) ?? Error)(message);
}

export function restoreThrown(stored: StoredThrown): unknown {
  return "error" in stored ? restoreError(stored.error) : restoreMember("", stored.value);
}

/** Reverses `copyMember`. The result shares no object with `value`. */
function restoreMember(name: string, value: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => restoreMember("", item));
  if (!isPlainObject(value)) return value;
  if (Object.hasOwn(value, errorTag)) return restoreError(value[errorTag] as never);
  const fields = Object.fromEntries(Object.entries(value).map(([key, item]) => [key, restoreMember(key, item)]));
  return name === "headers" ? addHeaderMethods(fields) : fields;
}

/** Adds the `get` and `has` that the headers of `fetch` and axios have. */
function addHeaderMethods(headers: Fields): Fields {
  const has = (name: string) => Object.hasOwn(headers, name.toLowerCase());
  const methods: Fields = { has, get: (name: string) => (has(name) ? headers[name.toLowerCase()] : undefined) };
  // A prototype or a hidden property would keep the headers, and with them the error, out of state and outputs.
  return new Proxy(headers, { get: (target, name: string) => (name in target ? target[name] : methods[name]) });
}
