/** Whether an unfinished run can continue on another version of its graph. Each function returns why not, or undefined. */

import { baseVersion } from "./graph-version.ts";
import {
  type CatalogEntry,
  type GraphCatalog,
  type GraphPart,
  indexOfVersion,
  normalizeVersion,
  servesEquivalent,
} from "./graph-version-catalog.ts";

/** What a run's checkpoint and input require of the version that continues it. */
export interface RunPosition {
  /** Nodes that are scheduled, deferred or the target of a `Send`. */
  readonly scheduledNodes: readonly string[];
  readonly storedChannels: readonly string[];
  /** Channels named by an input that has not been applied yet. */
  readonly inputChannels: readonly string[];
  /** True if some tasks of the run's current superstep have finished. */
  readonly hasFinishedTasks: boolean;
  /** True if some tasks have finished in the current superstep of a subgraph that the run is inside. */
  readonly hasFinishedSubgraphTasks: boolean;
}

export const startPosition: RunPosition = {
  scheduledNodes: [],
  storedChannels: [],
  inputChannels: [],
  hasFinishedTasks: false,
  hasFinishedSubgraphTasks: false,
};

export interface Move {
  readonly catalog: GraphCatalog;
  readonly from: string;
  readonly to: string;
  readonly position: RunPosition;
}

/** Obstacles that an operator cannot override. */
export function obstacleToForcedMove({ catalog, from, to, position }: Move): string | undefined {
  if (from !== baseVersion(from) && to === baseVersion(to)) return "it cannot enforce the run's tool approval settings";
  const target = catalog[indexOfVersion(catalog, to)];
  if (!target?.parts || target.migrates.includes("")) return undefined;
  return unmetNeed(target, position);
}

export function obstacleToAutomaticMove(move: Move): string | undefined {
  const { catalog, from, to, position } = move;
  const [fromIndex, toIndex] = [indexOfVersion(catalog, from), indexOfVersion(catalog, to)];
  const [source, target] = [catalog[fromIndex], catalog[toIndex]];
  if (target?.retired && !source?.retired) return "it is retired";
  if (servesEquivalent(catalog, to, from)) return undefined;
  if (source?.pinned || target?.pinned) return "runs are pinned to their version (--pin-versions)";
  const obstacle = obstacleToForcedMove(move);
  // Only tools differ between equal base versions, and the run carries its caller's tool settings with it.
  const baseOf = (version: string) => baseVersion(normalizeVersion(catalog, version));
  if (obstacle || baseOf(from) === baseOf(to)) return obstacle;
  const repeatsTasks = (path: string) =>
    path === "" ? position.hasFinishedTasks : position.hasFinishedSubgraphTasks && isInside(position, path);
  if (target?.migrates.some(repeatsTasks)) return "migrate would repeat the finished tasks of the current superstep";
  if (target?.migrates.includes("") && toIndex > fromIndex) return undefined;
  if (!target?.parts) return "its structure is not recorded";
  if (!source?.parts) return obstacleFromUnrecorded(target, position);
  if (toIndex < fromIndex) return obstacleToRollback(source, target, position);
  return describeLoss(lostParts(source, target).find((part) => !isMigrated(target, part)));
}

/** Undoing an additive change is safe for a run that is not at an added node: the engine preserves unknown channels. */
function obstacleToRollback(newer: CatalogEntry, older: CatalogEntry, position: RunPosition): string | undefined {
  if (newer.migrates.some((path) => !older.migrates.includes(path)))
    return "it has no migrate function to undo the newer version's migration";
  const lost = lostParts(newer, older);
  const wasAdditive = lostParts(older, newer).every((part) => isMigrated(older, part));
  const isNeeded = ({ kind, path }: GraphPart) =>
    kind === "breakpoint" || (kind === "node" && isInside(position, path));
  return describeLoss(wasAdditive ? lost.find(isNeeded) : lost[0]) ?? unmetNeed(older, position);
}

/** Earlier releases did not record their graphs, so the run's checkpoint is the only evidence. */
function obstacleFromUnrecorded(target: CatalogEntry, position: RunPosition): string | undefined {
  if (target.parts?.some(({ kind }) => kind === "entrypoint")) return "its function may have changed";
  return firstAbsent(target, "channel", position.storedChannels);
}

function lostParts({ parts: before = [] }: CatalogEntry, { parts: after = [] }: CatalogEntry): readonly GraphPart[] {
  // An entrypoint's detail is its replay mode, and a run continues in either.
  const keyOf = ({ kind, path, name, detail }: GraphPart) =>
    JSON.stringify([kind, path, name, kind === "entrypoint" || detail]);
  const kept = new Set(after.map(keyOf));
  return before.filter((part) => !kept.has(keyOf(part)));
}

function isInside({ scheduledNodes }: RunPosition, subgraphPath: string): boolean {
  return scheduledNodes.some((node) => subgraphPath.startsWith(`${node}|`));
}

function isMigrated({ migrates }: CatalogEntry, part: GraphPart): boolean {
  return migrates.some((path) => part.path.startsWith(path));
}

function unmetNeed(target: CatalogEntry, { scheduledNodes, inputChannels }: RunPosition): string | undefined {
  return firstAbsent(target, "node", scheduledNodes) ?? firstAbsent(target, "channel", inputChannels);
}

function firstAbsent(
  { parts = [] }: CatalogEntry,
  kind: GraphPart["kind"],
  names: readonly string[],
): string | undefined {
  const present = new Set(parts.filter((part) => part.kind === kind && part.path === "").map(({ name }) => name));
  const absent = names.find((name) => !present.has(name));
  return absent === undefined ? undefined : `it has no ${kind} "${absent}", which the run needs`;
}

function describeLoss(part: GraphPart | undefined): string | undefined {
  if (part?.kind === "versionSalt") return "it changes versionSalt";
  return part && `it removes or changes ${part.kind} "${part.path}${part.name}"`;
}
