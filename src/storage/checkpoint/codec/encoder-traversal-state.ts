/** Tracks the current path and size while the encoder traverses a value. */
import { AgentmaticError } from "../../../errors.ts";

/** The maximum nesting depth of a value. */
export const maxValueDepth = 500;

const maxPathLength = 200;
export const maxNameLength = 64;

/** A path segment: a property, an index, or literal text such as `.get("k")`. */
export type Segment = string | number | { readonly text: string };

export interface TraversalState {
  /** The caller's name for the whole value. */
  readonly root: string;
  readonly maxBytes: number;
  readonly path: Segment[];
  /** The ancestors of the current value, outermost first, for cycle detection. */
  readonly parents: object[];
  /** A lower bound on the JSON size so far. It stops shared references from expanding exponentially. */
  size: number;
  /** Converts a child value to its JSON-safe form. */
  readonly visit: (value: unknown, segment: Segment | undefined, walk: TraversalState) => unknown;
  /** Sees each object before it is converted. */
  readonly onObject?: ((value: object, walk: TraversalState) => void) | undefined;
}

export function notSerializable(
  walk: TraversalState,
  segment: Segment | undefined,
  problem: string,
  reason?: string,
): AgentmaticError {
  const path = formatPath(walk, segment);
  return new AgentmaticError("StateNotSerializable", `${path || "value"}: ${problem}`, {
    details: reason ? { path, reason } : { path },
  });
}

export function formatPath(walk: TraversalState, last?: Segment): string {
  let text = walk.root;
  for (const segment of last === undefined ? walk.path : [...walk.path, last]) {
    text += formatSegment(segment, text === "");
    if (text.length > maxPathLength) return `${text.slice(0, maxPathLength)}…`;
  }
  return text;
}

function formatSegment(segment: Segment, first: boolean): string {
  if (typeof segment === "number") return `[${segment}]`;
  if (typeof segment === "object") return segment.text;
  if (/^[\p{ID_Start}$_][\p{ID_Continue}$]*$/u.test(segment) && segment.length <= maxNameLength) {
    return first ? segment : `.${segment}`;
  }
  return `[${JSON.stringify(segment.slice(0, maxNameLength))}]`;
}
