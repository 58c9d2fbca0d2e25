/** Tracks the current path and size while the encoder traverses a value. */
import { AgentmaticError } from "../../errors.ts";

/** The maximum nesting depth of a value. */
export const maxValueDepth = 500;

const maxPathLength = 200;
export const maxNameLength = 64;

/** A path segment: a property, an index, or literal text such as `.get("k")`. */
export type Segment = string | number | { readonly text: string };

export interface Traversal {
  /** The caller's name for the whole value. */
  readonly root: string;
  readonly maxBytes: number;
  readonly path: Segment[];
  /** The ancestors of the current value, outermost first, for cycle detection. */
  readonly parents: object[];
  /** A lower bound on the JSON size so far. It stops shared references from expanding exponentially. */
  size: number;
  /** Converts a child value to its JSON-safe form. */
  readonly visit: (value: unknown, segment: Segment | undefined, walk: Traversal) => unknown;
}

export function notSerializable(walk: Traversal, segment: Segment | undefined, problem: string): AgentmaticError {
  const path = showPath(walk, segment);
  return new AgentmaticError("StateNotSerializable", `${path || "value"}: ${problem}`, { details: { path } });
}

const lookupGetter = (Object.prototype as { __lookupGetter__?: (key: string) => unknown }).__lookupGetter__;

/**
 * Reads an own property without invoking a getter. `__lookupGetter__` costs a third as much as reading the descriptor,
 * which would double the traversal time.
 */
export function readOwn(source: object, key: string, walk: Traversal): unknown {
  if (lookupGetter !== undefined && lookupGetter.call(source, key) === undefined) {
    const value = (source as Record<string, unknown>)[key];
    if (value !== undefined) return value;
  }
  // The property has a getter, has only a setter, or is undefined.
  const descriptor = Object.getOwnPropertyDescriptor(source, key);
  if (descriptor !== undefined && !("value" in descriptor)) {
    throw notSerializable(walk, key, "an accessor (get or set) cannot be stored");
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

function showPath(walk: Traversal, last: Segment | undefined): string {
  let text = walk.root;
  for (const segment of last === undefined ? walk.path : [...walk.path, last]) {
    text += showSegment(segment, text === "");
    if (text.length > maxPathLength) return `${text.slice(0, maxPathLength)}…`;
  }
  return text;
}

function showSegment(segment: Segment, first: boolean): string {
  if (typeof segment === "number") return `[${segment}]`;
  if (typeof segment === "object") return segment.text;
  if (/^[\p{ID_Start}$_][\p{ID_Continue}$]*$/u.test(segment) && segment.length <= maxNameLength) {
    return first ? segment : `.${segment}`;
  }
  return `[${JSON.stringify(segment.slice(0, maxNameLength))}]`;
}
