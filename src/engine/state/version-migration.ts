/** Adapts thread state written by another version of a graph to the running version. */

import { AgentmaticError } from "../../errors.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";
import type { CheckpointBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { discardIfPromise } from "../../util/discard-if-promise.ts";
import { compareVersions, isVersionOf } from "../graph/compiler/graph-version.ts";
import type { Plan, StoredState } from "../graph/execution-plan.ts";
import { initialSnapshot, type Snapshot } from "./in-memory-snapshot.ts";
import { migrateOnce, recordMigrated } from "./repeated-migration.ts";

/** A stored snapshot as this version of the graph sees it. */
export interface AdaptedSnapshot {
  readonly snapshot: Snapshot;
  /** Whether `migrate` converted the state, so that the next checkpoint must write every channel. */
  readonly converted: boolean;
  /** Stored channels that this version does not have. Later checkpoints keep them for the version that does. */
  readonly preserved: readonly string[];
  /** The version to record in later checkpoints. */
  readonly version: string;
  readonly migrated: CheckpointBody["migrated"];
}

/**
 * Adapts a stored snapshot to the plan. During a rolling update or a rollback, a thread can alternate between releases,
 * so unknown channels are only dropped when `migrate` upgrades from a lower version number.
 *
 * @throws `FailedPrecondition` if `migrate` fails.
 */
export function adaptSnapshot(plan: Plan, stored: Snapshot, body: CheckpointBody): AdaptedSnapshot {
  const from = body.version === undefined || isVersionOf(plan, body.version) ? plan.version : body.version;
  const order = from === plan.version ? 0 : compareVersions(from, plan.version);
  const unknown = Object.keys(stored.values).filter((name) => !plan.channels.has(name));
  const defaults = initialSnapshot(plan).values;
  const isUnordered = order === 0 && from !== plan.version;
  const migrated = isUnordered ? recordMigrated(body, plan.version, Object.keys(stored.values)) : body.migrated;
  const unconverted: AdaptedSnapshot = {
    snapshot: { ...stored, values: { ...defaults, ...omit(stored.values, unknown) } },
    converted: false,
    preserved: unknown,
    // The state still has the newer shape. Recording the older version would make the newer one migrate it twice.
    version: order > 0 ? from : plan.version,
    migrated,
  };
  if (!plan.migrate || from === plan.version) return unconverted;

  // Channels that the writer only carried over are not part of the version that `migrate` converts from.
  const alreadyPreserved = body.preserved ?? [];
  const input = {
    ...stored,
    values: omit(
      stored.values,
      unknown.filter((name) => alreadyPreserved.includes(name)),
    ),
  };
  const preserved = order < 0 ? [] : unknown;
  const alreadyMigrated = body.migrated?.findLast(([version]) => isVersionOf(plan, version))?.[1] ?? [];
  const result = migrateOnce(input, alreadyMigrated, (state) => runMigrate(plan, state, from, preserved));
  const restored = Object.entries(stored.values).filter(
    ([name]) => alreadyPreserved.includes(name) && plan.channels.has(name),
  );
  const snapshot = { ...result, values: { ...defaults, ...Object.fromEntries(restored), ...result.values } };
  if (order > 0 && isUnchanged(unconverted.snapshot, snapshot)) return unconverted;
  return { snapshot, converted: true, preserved, version: plan.version, migrated };
}

/**
 * Throws if the plan lacks a stored channel and has one that the writer lacked. Without `migrate`, a renamed channel would start
 * from its default. An additive change and its rollback each have only one of the two differences.
 *
 * A checkpoint of release 0.6 or earlier names neither its graph nor its unset channels. It is checked if its work is unfinished, which
 * only its own graph continues, and every channel without a value then counts as new.
 */
export function checkChannelsKept(plan: Plan, storedNames: readonly string[], body: CheckpointBody): void {
  const isSameGraph = body.graph === undefined ? body.next.length + body.sends.length > 0 : body.graph === plan.name;
  if (plan.migrate || body.version === plan.version || !isSameGraph) return;
  const removed = storedNames.find((name) => !plan.channels.has(name) && !body.preserved?.includes(name));
  if (removed === undefined) return;
  const known = new Set([...storedNames, ...(body.unset ?? [])]);
  const added = [...plan.channels].find(([name, { kind }]) => kind !== "untracked" && !known.has(name))?.[0];
  if (added === undefined) return;
  const text = `graph "${plan.name}" has no channel "${removed}", which holds this thread's data, and its channel "${added}" may replace it. Compile with migrate to move or drop the value, or restore the channel. See docs/guides/changing-code.md#migrating-state`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "channel-replaced" } });
}

function omit(values: StoredState["values"], names: readonly string[]): StoredState["values"] {
  if (names.length === 0) return values;
  return Object.fromEntries(Object.entries(values).filter(([name]) => !names.includes(name)));
}

function isUnchanged(before: Snapshot, after: Snapshot): boolean {
  return (["values", "next", "sends", "joins", "deferred"] as const).every((field) => {
    const entries = new Map<string, unknown>(Object.entries(before[field]));
    const others = Object.entries(after[field]);
    return others.length === entries.size && others.every(([key, value]) => Object.is(entries.get(key), value));
  });
}

/**
 * Calls the user's `migrate`. Throws `FailedPrecondition`, leaving the thread unchanged, if it fails or returns invalid
 * state.
 */
function runMigrate(plan: Plan, from: Snapshot, version: string, preserved: readonly string[]): Snapshot {
  const { values, next, sends, joins, deferred } = from;
  const input: StoredState = { values, next, sends, joins, deferred };
  const migrationError = (problem: string, cause?: unknown) => {
    const text = `graph "${plan.name}": failed to migrate from version ${version} to ${plan.version}: ${problem}`;
    const details = { reason: "migration-failed" };
    return new AgentmaticError("FailedPrecondition", text, cause === undefined ? { details } : { details, cause });
  };
  let returned: Partial<StoredState>;
  try {
    returned = plan.migrate!(input, { from: version, to: plan.version });
  } catch (thrown) {
    throw migrationError(`migrate() threw: ${AgentmaticError.from(thrown).message}`, thrown);
  }
  discardIfPromise(returned);
  if (!isPlainObject(returned) || !isPlainObject(returned.values) || !isNameList(returned.next)) {
    throw migrationError("migrate() must return { values, next } synchronously");
  }
  const migrated = { sends, joins, deferred, ...returned };
  if (!isNameList(migrated.deferred)) throw migrationError("deferred must be a list of node names");
  if (!Array.isArray(migrated.sends) || !migrated.sends.every(isSendTask))
    throw migrationError("sends must be a list of { node, args }");
  if (!isPlainObject(migrated.joins) || !Object.values(migrated.joins).every(isNameList)) {
    throw migrationError("joins must be an object of lists of node names");
  }
  for (const name of Object.keys(returned.values)) {
    if (!plan.channels.has(name) && !preserved.includes(name))
      throw migrationError(`values.${name} is not a channel of this version; rename or remove it in migrate()`);
  }
  const scheduled = [...returned.next, ...migrated.sends.map(({ node }) => node), ...migrated.deferred];
  const unknown = scheduled.find((name) => !plan.nodes.has(name));
  if (unknown !== undefined)
    throw migrationError(
      `"${unknown}" is scheduled but is not a node of this version; rename or remove it in migrate()`,
    );
  const keys = new Set(plan.joins.map(({ key }) => key));
  const unknownJoin = Object.keys(migrated.joins).find((key) => !keys.has(key));
  if (unknownJoin !== undefined)
    throw migrationError(
      `joins["${unknownJoin}"] is in progress but is not a join of this version; rename or remove it in migrate()`,
    );
  return {
    ...from,
    values: omit(returned.values, preserved),
    next: [...returned.next],
    sends: migrated.sends,
    joins: migrated.joins,
    deferred: migrated.deferred,
  };
}

/** Returns the IDs of the scheduled tasks, using the node names from before the migration. */
export function scheduledTaskIds(
  { checkpointId, next, sends }: Pick<Snapshot, "checkpointId" | "next" | "sends">,
  ns: string,
): ReadonlySet<string> {
  const prefix = ns === "" ? checkpointId : `${checkpointId}|${ns}`;
  return new Set([...next, ...sends.map(({ node }, index) => `${node}#${index}`)].map((name) => `${prefix}|${name}`));
}

function isNameList(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((name) => typeof name === "string");
}

function isSendTask(value: unknown): boolean {
  return isPlainObject(value) && typeof value.node === "string";
}
