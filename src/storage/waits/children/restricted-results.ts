/**
 * Keeps what a child returns or asks under the child's residency rule, if that is stricter than its parent's:
 *
 * 1. The supervisor labels the log entry with the rule, and stores the value apart from the log, which any worker may read.
 * 2. An attempt of the parent whose own rule is wider treats the child as unfinished.
 * 3. Before that attempt is suspended, it narrows the parent's thread. The parent wakes under the new rule.
 */

import { intersectRules, isWithinRule } from "../../../run/residency/rule.ts";
import { ThreadRuleStore } from "../../../run/residency/thread-rule-store.ts";
import { currentGraph, type ResidencyRule } from "../../../run/run-record.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import type { ChildHost } from "./child-host.ts";
import type { ChildLog } from "./child-log.ts";
import type { ChildTry } from "./child-log-entries.ts";
import type { Child } from "./child-log-state.ts";

/** Returns the child's current rule, unless its parent was already held to it when it started the child. */
export async function readStricterRule(
  { saver, ports }: Pick<ChildHost, "saver" | "ports">,
  log: ChildLog,
  child: Pick<ChildTry, "index">,
): Promise<ResidencyRule | undefined> {
  const childId = log.idOf(child);
  if ((await cachedIdentity(saver, childId)).region === "") return undefined;
  const rule = await new ThreadRuleStore(saver, ports.ids).get(childId);
  const { residency } = log.state.origins.get(log.state.children[child.index]!.start.origin)!;
  return rule && !isWithinRule(residency, rule) ? rule : undefined;
}

/**
 * Returns the rules that the parent must adopt before it may read the child's result or questions. They include those of
 * earlier results, which every replay must deliver first.
 */
export function findUnmetRules(parentRule: ResidencyRule | undefined, log: ChildLog, child: Child): ResidencyRule[] {
  const { end, questions } = child;
  const earlier = [...log.state.restrictions.values()].filter(({ position }) => end && position < end.position);
  return [...(end ? [end] : questions), ...earlier].flatMap(({ residency }) =>
    residency && !isWithinRule(parentRule, residency) ? [residency] : [],
  );
}

/** Throws `ResidencyViolation` if no worker could continue the parent with the result of a child under these rules. */
export async function checkParentCanFollow(host: ChildHost, log: ChildLog, rule: ResidencyRule): Promise<void> {
  const parent = host.checkPlaceable && (await host.saver.getRun(log.parent.runId));
  if (!parent) return;
  const { name, version } = currentGraph(parent);
  const graph = await host.resolveGraph(name, log.parent.threadId, version);
  host.checkPlaceable?.({ ...parent.spec, graph, residency: intersectRules(parent.spec.residency, rule)! });
}
