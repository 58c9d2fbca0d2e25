/** Gives a value that the codec has accepted the form in which it is read back, at a fraction of the cost of decoding it. */
import { decodeValue, encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";

/** Strings are shared. As in the store, an object that occurs twice becomes two. */
export function copyStoredValue(value: unknown): unknown {
  return typeof value === "object" && value !== null ? copyObject(value) : value;
}

function copyObject(value: object): unknown {
  if (Array.isArray(value)) return copyArray(value);
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype) {
    // Spreading first makes every key an own property, so that assigning to `__proto__` is safe.
    const copy: Record<string, unknown> = { ...value };
    for (const key in copy) {
      const item = copy[key];
      if (typeof item === "object" && item !== null && Object.hasOwn(copy, key)) copy[key] = copyObject(item);
    }
    return copy;
  }
  if (prototype === Date.prototype) return new Date((value as Date).getTime());
  return decodeValue(encodeValue(value));
}

function copyArray(array: readonly unknown[]): unknown[] {
  const copy = [...array];
  for (let index = 0; index < copy.length; index++) {
    const item = copy[index];
    if (typeof item === "object" && item !== null) copy[index] = copyObject(item);
  }
  return copy;
}
