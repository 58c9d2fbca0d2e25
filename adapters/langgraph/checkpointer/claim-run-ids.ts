/** Builds and recognizes the IDs of the placeholder runs through which invocations claim a thread. */
import { zoned, zoneOf } from "../../../src/run/ids.ts";
import { langgraphPrefix } from "../../../src/run/store/langgraph-thread-ids.ts";

/** Returns the start of a claim's run ID: the zone of `id`, the LangGraph prefix, and `name`. */
export function claimRunPrefix(name: string, id: string): string {
  return zoned(zoneOf(id), `${langgraphPrefix}${name}`);
}

/** Returns true if the claim's run belongs to any attempt of the invocation with this label. */
export function belongsToInvocation(runId: string | null | undefined, label: string, threadId: string): boolean {
  return runId?.startsWith(`${claimRunPrefix(label, threadId)}/`) ?? false;
}
