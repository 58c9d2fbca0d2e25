/** Maps each HTTP route and RPC method to the permissions that it requires. */
import type { Action } from "./grant.ts";

const readOnlyMethods: ReadonlySet<string> = new Set([
  ...["Wait", "Join", "Get", "List", "GetState", "GetHistory", "Threads", "Workers", "ListSchedules"],
  ...["SearchRuns", "SearchThreads", "GetThread", "GetItem", "SearchItems", "ListNamespaces"],
  ...["GetTimeline", "ListGraphs"],
]);
/** These routes only read. They use POST because their filters are JSON. */
const searchPaths: ReadonlySet<string> = new Set([
  "/runs/search",
  "/threads/search",
  "/store/items/search",
  "/store/namespaces",
]);
/** Health checks and reflection need no credentials. The whole path is matched, so `..` cannot reach another route. */
const publicPathPattern = /^\/grpc\.(health|reflection)\.[\w.]+\/\w+$/;

/** Returns the permissions that a request requires. An unknown path requires the strictest one for its service. */
export function requiredActions(method: string, path: string, accept?: string | null): readonly Action[] {
  if (publicPathPattern.test(path)) return [];
  const [, service, call = ""] = /^\/agentmatic\.v1\.(\w+)\/(\w+)$/.exec(path) ?? [];
  if (service === "WorkerService") return ["work"];
  // This stream multiplexes both Submit and Wait calls.
  if (service === "RunService" && call === "Converse") return ["run", "read"];
  if (service === "RunService") return [readOnlyMethods.has(call) ? "read" : "run"];
  if (service !== undefined) return ["admin"];
  // The response is the run's event stream, which contains the thread's state.
  if (method === "POST" && path === "/runs" && accept?.includes("text/event-stream")) return ["run", "read"];
  if (method === "POST" && searchPaths.has(path)) return ["read"];
  return [method === "GET" || method === "HEAD" ? "read" : "run"];
}
