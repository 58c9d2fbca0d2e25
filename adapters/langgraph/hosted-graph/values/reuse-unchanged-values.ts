/** Compares plain data. The checkpoint builder finds changes by identity, which serializing a value loses. */

/** Returns `after`, using the objects of `before` for an equal value or for the equal ends of a list. */
export function reuseUnchangedValues(before: unknown, after: unknown): unknown {
  if (!Array.isArray(before) || !Array.isArray(after)) return isEqual(before, after) ? before : after;
  const prefix = commonPrefixLength(before, after);
  if (prefix === before.length && prefix === after.length) return before;
  const suffix = commonPrefixLength(before.slice(prefix).reverse(), after.slice(prefix).reverse());
  return before
    .slice(0, prefix)
    .concat(after.slice(prefix, after.length - suffix), before.slice(before.length - suffix));
}

export function commonPrefixLength(a: readonly unknown[], b: readonly unknown[]): number {
  let length = 0;
  while (length < a.length && length < b.length && isEqual(a[length], b[length])) length++;
  return length;
}

/** Ignores key order and undefined properties, both of which change when LangChain restores a message. */
export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return false;
  if (Object.getPrototypeOf(a) !== Object.getPrototypeOf(b)) return false;
  if (Array.isArray(a) || a instanceof Uint8Array) {
    const other = b as ArrayLike<unknown>;
    return a.length === other.length && a.every((item, index) => isEqual(item, other[index]));
  }
  const [left, right] = [a, b] as [Record<string, unknown>, Record<string, unknown>];
  for (const key in left) if (!isEqual(left[key], right[key])) return false;
  for (const key in right) if (right[key] !== undefined && !Object.hasOwn(left, key)) return false;
  return true;
}
