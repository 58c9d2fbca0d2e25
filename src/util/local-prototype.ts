/**
 * Recognizes the built-in classes of other realms. Jest runs tests in a `vm` context, where the results of Node's own functions, such
 * as `structuredClone` and `response.json()`, have prototypes that differ from the test's.
 */

const builtIns = ["Object", "Date", "Map", "Set", "RegExp", "Uint8Array", "ArrayBuffer"] as const;

/** Like `Object.getPrototypeOf`, but returns this realm's prototype for an instance of another realm's built-in class. */
export function localPrototypeOf(value: object): unknown {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === null || prototype === Object.prototype || prototype instanceof Object) return prototype;
  const owner: unknown = Object.getOwnPropertyDescriptor(prototype, "constructor")?.value;
  const name = builtIns.find((each) => typeof owner === "function" && owner.name === each);
  // The check for native code excludes an application's class that has the name of a built-in one.
  return name && Function.prototype.toString.call(owner).includes("[native code]")
    ? globalThis[name].prototype
    : prototype;
}

/** Like `instanceof`, but also true for a direct instance of the same built-in class in another realm. */
export function isInstanceOf<T>(value: unknown, type: abstract new (...args: never[]) => T): value is T {
  return (
    value instanceof type || (typeof value === "object" && value !== null && localPrototypeOf(value) === type.prototype)
  );
}
