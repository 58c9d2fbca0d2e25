/** Validates a child before `ctx.startChild` returns. Admission happens later, and a child that fails it has no run to show the error. */

import { invalid } from "../../../errors.ts";
import { maxSettingsBytes } from "../../../run/request/build-run-spec.ts";
import { checkStoreRegion, createRegionChecker } from "../../../run/residency/enforcement-points.ts";
import { expandRule, intersectAllRules, isWithinRule } from "../../../run/residency/rule.ts";
import { Zones } from "../../../run/residency/zones.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { type CatalogEntry, defaultEntry, readCatalog } from "../../../run/versions/graph-version-catalog.ts";
import { keyBypassError } from "../../../run/workflow-key.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { RunScope } from "../../scope/run-scope.ts";
import type { ChildCall } from "./child-call-arguments.ts";

/** Caches, for each run attempt, the catalog entries of the graphs that it has started by name. */
const entries: WeakMap<RunScope, Map<string, Promise<CatalogEntry | undefined>>> = new WeakMap();

/**
 * Returns whether the child's residency rule is stricter than its parent's. Throws `InvalidArgument` or `ResidencyViolation`. If the store
 * is unreadable, the checks that need it are left to the admission.
 */
export async function checkChildCanStart(
  scope: RunScope,
  { graph, plan, options }: ChildCall,
  coordinatorRegion: string | undefined,
): Promise<boolean> {
  const { saver, threadId, zones = new Zones() } = scope;
  if (options.context && encodeValue({ context: options.context }, "context").length > maxSettingsBytes)
    throw invalid("context", `exceeds the limit of ${maxSettingsBytes} bytes; pass the data as input`);
  if (!saver) return false;
  const entry = plan ? undefined : await readEntry(scope, graph);
  if (entry?.hasKey) throw keyBypassError(graph);
  const own = [(plan ?? entry)?.residency, options.residency].flatMap((rule) =>
    rule === undefined ? [] : [expandRule(rule, zones)],
  );
  if (own.length === 0) return false;
  const rule = intersectAllRules([...own, ...(scope.residency ? [scope.residency] : [])]);
  const store = await cachedIdentity(saver, threadId).catch(() => undefined);
  if (store) checkStoreRegion(rule, store.region);
  if (coordinatorRegion !== undefined)
    createRegionChecker(scope.metrics).check("admission", rule, "the coordinator", coordinatorRegion);
  return !isWithinRule(scope.residency, rule!);
}

function readEntry(scope: RunScope, graph: string): Promise<CatalogEntry | undefined> {
  const known = entries.get(scope) ?? new Map<string, Promise<CatalogEntry | undefined>>();
  const entry =
    known.get(graph) ?? readCatalog(storeOf(scope.saver!, scope.threadId), graph).then(defaultEntry, () => undefined);
  entries.set(scope, known.set(graph, entry));
  return entry;
}
