/**
 * Maps thread IDs to the companion threads that hold LangGraph.js state. A prefix keeps them apart from native threads.
 */
import { maxIdBytes, withoutZone, zoned, zoneOf } from "../ids.ts";

/** Follows the zone in every LangGraph thread and run ID. It is reserved and cannot be a tenant name. */
export const langgraphPrefix = "lg/";

/** The key under which `fromLangGraph` sends its input. In release 0.1 it was also a channel of the run's thread. */
export const langgraphFeed = "feed";

/** The channel that marks a checkpoint as published by a hosted LangGraph.js graph. */
export const langgraphDetails = "__langgraph__";

/** Follows the LangGraph prefix in the IDs of the claims that workers make on a companion thread. */
export const hostedLabelPrefix = "run/";

export function isHostedClaim(runId: string | null): boolean {
  return fromCompanionId(runId ?? "")?.startsWith(zoned(zoneOf(runId ?? ""), hostedLabelPrefix)) === true;
}

/** Returns the ID of the companion thread: `eu::42` gives `eu::lg/42`. */
export function toCompanionId(threadId: string): string {
  const zone = zoneOf(threadId);
  return zoned(zone, langgraphPrefix + withoutZone(threadId));
}

/** Like `toCompanionId`, but returns undefined for a companion thread itself, and if the ID would be too long. */
export function toCompanionIdIfValid(threadId: string): string | undefined {
  if (fromCompanionId(threadId) !== undefined) return undefined;
  const companion = toCompanionId(threadId);
  return new TextEncoder().encode(companion).length <= maxIdBytes ? companion : undefined;
}

/** Reverses `toCompanionId`: `eu::lg/42` gives `eu::42`. Returns undefined for the ID of any other thread. */
export function fromCompanionId(stored: string): string | undefined {
  const zone = zoneOf(stored);
  const local = withoutZone(stored);
  return local.startsWith(langgraphPrefix) ? zoned(zone, local.slice(langgraphPrefix.length)) : undefined;
}

/** No caller can have this tenant. Its store items are the assistants and crons of the LangGraph API. */
export const langgraphTenant = "lg";
