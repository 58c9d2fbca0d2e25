/** Decides whether a run's memories and cached results are its user's own, or shared by the tenant. */
import { invalid } from "../errors.ts";
import { readEnvironmentVariable } from "../util/optional-runtime-apis.ts";
import { type Owned, type Owner, ownerOf } from "./owner.ts";

export type MemoryScope = NonNullable<Owner["memoryScope"]>;

export interface ScopedRun extends Owned {
  /** What the executing graph declares, or else the nearest graph that encloses it. */
  readonly graphMemoryScope?: MemoryScope | undefined;
  /** Whether a write without a user is refused where memories are declared private. By default, it is shared. */
  readonly needsUserForMemory?: boolean;
}

/**
 * Returns the declared scope, if any. The graph's declaration comes first, so that no caller can forget it. The call's option
 * overrides the variable.
 */
export function resolveMemoryScope({ graphMemoryScope, memoryScope }: ScopedRun): MemoryScope | undefined {
  return graphMemoryScope ?? memoryScope ?? memoryScopeFromEnvironment();
}

/** Returns a run's owner with the scope that applies to it. A run without a user has no private memory. */
export function scopedOwnerOf(run: ScopedRun): Owner {
  return ownerOf(run.user ? { ...ownerOf(run), memoryScope: resolveMemoryScope(run) } : run);
}

/** Throws `InvalidArgument` for an unknown value, which must not be taken for either scope. */
export function memoryScopeFromEnvironment(): MemoryScope | undefined {
  const scope = readEnvironmentVariable("AGENTMATIC_MEMORY_SCOPE");
  if (scope === undefined || scope === "tenant" || scope === "user") return scope;
  throw invalid("AGENTMATIC_MEMORY_SCOPE", "must be one of tenant, user");
}
