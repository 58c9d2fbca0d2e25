/**
 * What LangGraph.js keeps in a store of ours. Its threads have a prefix of their own, so that none ever meets a thread of our
 * engine; a graph of its that runs for us has its state there, behind the name of the run's thread.
 */
import { idBytesMax, zoned, zoneOf, zoneSeparator } from "./ids.ts";

/** In front of every LangGraph thread and run, behind the zone. No tenant may be called so. */
export const langgraphPrefix = "lg/";

/** A channel that every graph has which runs one of LangGraph.js's for us: what it is given next. */
export const langgraphFeed = "feed";

export function langgraphThread(threadId: string): string {
  const zone = zoneOf(threadId);
  return zoned(zone, langgraphPrefix + localOf(threadId, zone));
}

/** Where the state of this thread would be, were its graph one of LangGraph.js; undefined where it cannot be that. */
export function stateThreadOf(threadId: string): string | undefined {
  if (threadOf(threadId) !== undefined) return undefined;
  const beside = langgraphThread(threadId);
  return new TextEncoder().encode(beside).length <= idBytesMax ? beside : undefined;
}

/** The id behind a stored thread's; undefined for a thread that is not LangGraph's. */
export function threadOf(stored: string): string | undefined {
  const zone = zoneOf(stored);
  const local = localOf(stored, zone);
  return local.startsWith(langgraphPrefix) ? zoned(zone, local.slice(langgraphPrefix.length)) : undefined;
}

function localOf(id: string, zone: string): string {
  return zone === "" ? id : id.slice(zone.length + zoneSeparator.length);
}
