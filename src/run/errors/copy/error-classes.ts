/**
 * Makes `instanceof` match a restored error. A process cannot find a class by its name, so the error gets placeholder classes with the
 * stored names, and a `Symbol.hasInstance` hook, which every subclass of `Error` inherits, compares the names.
 */
import { AgentmaticError } from "../../../errors.ts";
import { isInstanceOf, readProperty } from "../../../util/read-property.ts";

/** Each member is absent before release 0.7, and if it would be empty. */
export interface StoredClasses {
  /** The names of the error's class and of its base classes, as far as they are not built in. */
  readonly subclasses?: readonly string[];
  /** The keys of the registered symbols whose value is `true`, by which the AI SDK and LangChain recognize their errors. */
  readonly markers?: readonly string[];
  /** The names by which the classes of Zod 4 answer `instanceof`. They do not inherit the hook. */
  readonly zodTraits?: readonly string[];
}

type ErrorClass = new (...args: never[]) => object;

/** Node 22 lacks this class. */
export const suppressedClass = globalThis.SuppressedError as SuppressedErrorConstructor | undefined;
export const simpleClasses: readonly ErrorConstructor[] = [
  TypeError,
  RangeError,
  SyntaxError,
  ReferenceError,
  URIError,
  EvalError,
];
const builtInClasses = [AggregateError, DOMException, suppressedClass, ...simpleClasses, Error];

/** Each copy of this package answers for its own errors, and passes the others to the hook that it has found. */
const restoredErrors: WeakSet<object> = new WeakSet();
let hasInstalledHook = false;

export function findBuiltInClassName(error: Error): string {
  return builtInClasses.find((type) => type && error instanceof type)?.name ?? "Error";
}

export function storeClasses(error: Error): StoredClasses {
  const subclasses = listClassNames(Object.getPrototypeOf(error));
  const markers = Object.getOwnPropertySymbols(error).flatMap(
    (symbol) => (Object.getOwnPropertyDescriptor(error, symbol)?.value === true && Symbol.keyFor(symbol)) || [],
  );
  const traits = readProperty(readProperty(error, "_zod"), "traits");
  return {
    ...(subclasses.length > 0 && { subclasses }),
    ...(markers.length > 0 && { markers }),
    ...(traits instanceof Set && { zodTraits: [...traits].map(String) }),
  };
}

export function restoreClasses(error: Error, { subclasses, markers = [], zodTraits }: StoredClasses): void {
  const hidden = { writable: true, configurable: true };
  for (const key of markers) Object.defineProperty(error, Symbol.for(key), { value: true, ...hidden });
  if (zodTraits) Object.defineProperty(error, "_zod", { value: { traits: new Set(zodTraits) }, ...hidden });
  if (!subclasses) return;
  // The AWS SDK has a hook of its own, which reads these names from the prototype chain.
  const extend = (base: ErrorClass, name: string) =>
    Object.defineProperty(class extends base {}, "name", { value: name });
  Object.setPrototypeOf(error, subclasses.reduceRight(extend, error.constructor as ErrorClass).prototype);
  restoredErrors.add(error);
  installHook();
}

/** Whether `instanceof` tells the two apart. A constructor function that does not extend `Error` is never asked through the hook. */
export function losesClass(original: Error, restored: Error): boolean {
  return listSubclassPrototypes(Object.getPrototypeOf(original)).some((prototype) => {
    const type = prototype.constructor as ErrorClass;
    return isInstanceOf(original, type) && !isInstanceOf(restored, type);
  });
}

/** Lists a prototype chain up to the first class that `restoreError` can construct. */
export function listSubclassPrototypes(first: object | null | undefined): object[] {
  const bases = [AgentmaticError, ...builtInClasses, Object].map((type) => type?.prototype);
  const prototypes: object[] = [];
  for (let each = first; each && !bases.includes(each); each = Object.getPrototypeOf(each)) prototypes.push(each);
  return prototypes;
}

function listClassNames(prototype: object | undefined): string[] {
  return listSubclassPrototypes(prototype).map((each) => String(each.constructor?.name));
}

function installHook(): void {
  if (hasInstalledHook) return;
  hasInstalledHook = true;
  const previous = Error[Symbol.hasInstance];
  function hasInstance(this: ErrorClass, value: object): boolean {
    return previous.call(this, value) || (restoredErrors.has(value) && hasClassNamed(value, this));
  }
  // Unlike `Object.defineProperty`, this does not throw if `Error` is frozen.
  Reflect.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, writable: true, configurable: true });
}

/** The base classes must agree too, because libraries share names: OpenAI and Anthropic each have a `RateLimitError`. */
function hasClassNamed(error: object, type: ErrorClass): boolean {
  const wanted = listClassNames(type.prototype);
  const actual = listClassNames(Object.getPrototypeOf(error)).slice(-wanted.length);
  return Boolean(wanted[0]) && wanted.every((name, index) => name === actual[index]);
}
