/** Copies the data that user code hands to a durable call or a run, so that a later change to either side does not reach the other. */
import { localPrototypeOf } from "./local-prototype.ts";
import { findBuiltinModule, isBuffer, toBuffer } from "./optional-runtime-apis.ts";

type Fields = Record<string, unknown>;
type Copies = Map<object, unknown>;

/** No stored value is nested this deep, and a linked list must not overflow the stack. */
const maxDepth = 500;

const lookupGetter = (Object.prototype as { __lookupGetter__(key: string): unknown }).__lookupGetter__;
let isProxy: ((value: object) => boolean) | undefined;

/**
 * Copies plain objects, arrays, maps, sets, dates, URLs and bytes, and keeps their shared references and cycles. Everything else may be
 * a client, and is passed through: instances, proxies, and objects with a method, a getter or a hidden property. So is deeply frozen
 * data, whose identity may matter, as in an enum.
 */
export function copyData<Value>(value: Value): Value {
  if (typeof value !== "object" || value === null) return value;
  isProxy ??= findBuiltinModule<{ types: { isProxy: typeof isProxy } }>("node:util")?.types.isProxy ?? (() => false);
  return copy(value, new Map(), 0) as Value;
}

function copy(value: unknown, copies: Copies, depth: number): unknown {
  if (typeof value !== "object" || value === null) return value;
  const known = copies.get(value);
  if (known) return known;
  if (depth > maxDepth || isProxy!(value)) return value;
  if (Array.isArray(value)) return copyArray(value, copies, depth + 1);
  const prototype = localPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null)
    return copyObject(value as Fields, prototype, copies, depth + 1);
  if (prototype === Map.prototype) {
    const map = remember(value, new Map(), copies);
    // Keys and the members of a set are found by identity.
    for (const [key, item] of value as Map<unknown, unknown>) map.set(key, copy(item, copies, depth + 1));
    return map;
  }
  if (prototype === Set.prototype) return remember(value, new Set(value as Set<unknown>), copies);
  if (prototype === Date.prototype) return remember(value, new Date(value as Date), copies);
  if (prototype === URL.prototype) return remember(value, new URL(value as URL), copies);
  if (prototype !== Uint8Array.prototype && !isBuffer(value)) return value;
  const bytes = new Uint8Array(value as Uint8Array);
  return remember(value, isBuffer(value) ? toBuffer(bytes) : bytes, copies);
}

function copyArray(array: unknown[], copies: Copies, depth: number): unknown {
  // The prototype of a subclass is no array.
  if (!Array.isArray(Object.getPrototypeOf(array))) return array;
  const items = remember(array, array.slice(), copies);
  let isSame = true;
  for (let index = 0; index < items.length; index++) {
    if (typeof items[index] !== "object") continue;
    items[index] = copy(array[index], copies, depth);
    isSame &&= items[index] === array[index];
  }
  if (isSame && Object.isFrozen(array)) return remember(array, array, copies);
  // Named members, such as the `count` of a query's rows, follow the indexes and `length`.
  const names = Object.getOwnPropertyNames(array);
  for (const name of names.slice(names.lastIndexOf("length") + 1))
    Object.defineProperty(items, name, Object.getOwnPropertyDescriptor(array, name)!);
  return items;
}

function copyObject(object: Fields, prototype: unknown, copies: Copies, depth: number): unknown {
  const keys = Object.keys(object);
  if (Reflect.ownKeys(object).length !== keys.length) return object;
  for (const key of keys) if (lookupGetter.call(object, key) || typeof object[key] === "function") return object;
  // Spreading first makes every key an own property, so that assigning to `__proto__` is safe.
  const fields: Fields = remember(
    object,
    prototype ? { ...object } : Object.setPrototypeOf({ ...object }, null),
    copies,
  );
  let isSame = true;
  for (const key of keys) {
    if (typeof fields[key] !== "object") continue;
    fields[key] = copy(object[key], copies, depth);
    isSame &&= fields[key] === object[key];
  }
  return isSame && Object.isFrozen(object) ? remember(object, object, copies) : fields;
}

function remember<Copy>(original: object, copied: Copy, copies: Copies): Copy {
  copies.set(original, copied);
  return copied;
}
