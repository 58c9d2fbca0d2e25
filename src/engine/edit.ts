/** What an edit of the state asks for. What applies it (update.ts) is loaded with the first run that is kept. */
import type { Packet } from "../checkpoint/body.ts";
import type { StoredCheckpoint } from "../checkpoint/saver.ts";
import { invalid } from "../errors.ts";
import type { Plan } from "../graph/plan.ts";
import { isObject } from "../run/check.ts";
import { standingOf } from "./standing.ts";
import { tracked } from "./untracked.ts";

/**
 * `update`: as if `asNode` had returned `values`, or a Command with `goto` besides; END drops what is due, nothing at all
 * makes a copy. `branch`: the state of another thread, for a new one; `copy`: the same, read from the store by whoever
 * executes it. `inside`: values for a graph inside a node, where it stands.
 */
export type Edit =
  | {
      readonly kind: "update";
      readonly values: unknown;
      readonly asNode?: string;
      /** Names, and packets as plain objects. */
      readonly goto?: readonly unknown[];
    }
  | { readonly kind: "copy"; readonly threadId: string; readonly checkpointId: string }
  | { readonly kind: "inside"; readonly ns: string; readonly checkpointId?: string; readonly values: unknown }
  | {
      readonly kind: "branch";
      readonly values: Readonly<Record<string, unknown>>;
      readonly next: readonly string[];
      readonly sends: readonly Packet[];
      readonly joins: Readonly<Record<string, readonly string[]>>;
      readonly deferred: readonly string[];
      readonly step: number;
    };

const kinds: ReadonlySet<unknown> = new Set(["update", "branch", "copy", "inside"] satisfies Edit["kind"][]);

export function readEdit(input: unknown): Edit {
  if (isObject(input) && kinds.has(input.kind)) return input as unknown as Edit;
  throw invalid("update", "is not an edit of the state");
}

/** The state of another thread's checkpoint, as the beginning of a new thread. */
export function editOfCopy(plan: Plan, stored: StoredCheckpoint): Edit {
  const { values, next, sends, joins, deferred, step } = standingOf(plan, stored).snapshot;
  return { kind: "branch", values: tracked(plan, values), next, sends, joins, deferred, step };
}
