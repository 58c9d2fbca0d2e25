/** Carries an app's `taskDefaults` to the workers that load its module. The definitions stay unchanged, because apps may share them. */

import type { Plan } from "../../../src/engine/graph/execution-plan.ts";

// Another copy of this package may read it.
const key = Symbol.for("agentmatic.appTaskDefaults");

/** Marks an app's own copy of a definition. */
export function withAppTaskDefaults<Copy>(copy: Copy, defaults: Plan["taskDefaults"]): Copy {
  return defaults ? Object.defineProperty(copy, key, { value: defaults }) : copy;
}

export function readAppTaskDefaults(copy: unknown): Plan["taskDefaults"] {
  return (copy as { readonly [key]?: Plan["taskDefaults"] } | null | undefined)?.[key];
}
