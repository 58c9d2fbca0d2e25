/** Reads properties of values from user code, which may be primitives, revoked proxies or have throwing getters. */

/** Reads a property of any value. Returns undefined if it is missing or reading it throws. */
export function readProperty(value: unknown, key: string): unknown {
  try {
    return typeof value === "object" && value !== null ? (value as Record<string, unknown>)[key] : undefined;
  } catch {
    return undefined;
  }
}
