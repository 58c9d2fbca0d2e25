/** Reads and writes properties of user data without running getters or touching prototypes. */
import { notSerializable, type TraversalState } from "./encoder-traversal-state.ts";

const lookupGetter = (Object.prototype as { __lookupGetter__?: (key: string) => unknown }).__lookupGetter__;

/**
 * Reads an own property without invoking a getter. `__lookupGetter__` costs a third as much as reading the descriptor,
 * which would double the traversal time.
 */
export function readOwn(source: object, key: string, walk: TraversalState): unknown {
  if (lookupGetter !== undefined && lookupGetter.call(source, key) === undefined) {
    const value = (source as Record<string, unknown>)[key];
    if (value !== undefined) return value;
  }
  // The property has a getter, has only a setter, or is undefined.
  const descriptor = Object.getOwnPropertyDescriptor(source, key);
  if (descriptor !== undefined && !("value" in descriptor)) {
    throw notSerializable(walk, key, "an accessor (get or set) cannot be stored; return only the fields that you need");
  }
  return descriptor?.value;
}

/** Sets an own property whatever its name: assigning to `__proto__` would change the prototype. */
export function setOwn(target: object, key: string, value: unknown): void {
  if (key === "__proto__") {
    Object.defineProperty(target, key, { value, writable: true, enumerable: true, configurable: true });
  } else {
    (target as Record<string, unknown>)[key] = value;
  }
}

/** Reads only own properties, because a channel may be named `constructor`. */
export function getOwn<T>(byChannel: Readonly<Record<string, T>>, channel: string): T | undefined {
  return Object.hasOwn(byChannel, channel) ? byChannel[channel] : undefined;
}
