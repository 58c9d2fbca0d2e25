/** Reads properties of values from user code, which may be primitives, revoked proxies or have throwing getters. */

/** Reads a property of any value. Returns undefined if it is missing or reading it throws. */
export function readProperty(value: unknown, key: string): unknown {
  try {
    return typeof value === "object" && value !== null ? (value as Record<string, unknown>)[key] : undefined;
  } catch {
    return undefined;
  }
}

/** Like `instanceof`, but returns false instead of throwing for a revoked proxy or a non-class. */
export function isInstanceOf(thrown: unknown, kind: abstract new (...args: never[]) => unknown): boolean {
  try {
    return thrown instanceof kind;
  } catch {
    return false;
  }
}
