/**
 * Declares and parses the query string of each route. A parameter that looks like one of ours either works or is rejected,
 * because an ignored filter returns the wrong rows. Other parameters, such as cache busters and tokens, belong to the host.
 */
import { invalid } from "../../errors.ts";
import { runOptionNames } from "../../run/request/run-options.ts";

const stream = ["events", "format", "output", "on_disconnect"];
const item = ["namespace", "key", "tenant", "user", "zone"];

/** The parameters by route. The other routes have none. */
export const routeParameters: Readonly<Record<string, readonly string[]>> = {
  "POST /runs": stream,
  "GET /runs": ["status", "thread", "graph", "caller", "user", "tenant", "after", "limit"],
  "GET /runs/:id/children": ["submitted", "cancelled", "status", "after", "limit"],
  "GET /runs/:id/logs": ["after", "follow"],
  "GET /runs/:id/result": ["output", "on_disconnect"],
  "GET /runs/:id/events": [...stream, "after"],
  "GET /threads": ["tenant", "after", "limit"],
  "POST /threads/:id/resume": ["format", "output"],
  "GET /threads/:id/state": ["checkpoint", "ns"],
  "GET /threads/:id/history": ["before", "ns", "limit"],
  "GET /store/items": item,
  "DELETE /store/items": item,
};

/** The names that bodies and other APIs use for a parameter, in normalized form. */
const synonyms: Readonly<Record<string, readonly string[]>> = {
  after: ["cursor", "next"],
  caller: ["callerid"],
  checkpoint: ["checkpointid"],
  graph: ["graphid", "graphname"],
  ns: ["namespace", "checkpointns"],
  status: ["statuses", "state"],
  tenant: ["tenantid"],
  thread: ["threadid"],
  user: ["userid"],
};
const repeatable = ["status", "namespace", "events"];

/** Routes that list or search, where any of our names would be read as a filter. */
const listingRoute = /^GET .*\/(runs|threads|schedules|children|history)$|^POST .*\/(search|namespaces)$/;
const requestFields = [
  ...["thread", "run", "runid", "graph", "version", "status", "checkpoint", "ns", "residency", "metadata", "context"],
  ...[
    "after",
    "before",
    "limit",
    "offset",
    "since",
    "sincems",
    "until",
    "untilms",
    "excludechildren",
    "inbox",
    "prefix",
  ],
  ...["input", "answer", "whenbusy", "timeout", "settings", "idempotencykey", "newthreadid", "asnode", "ttlms"],
  ...runOptionNames.filter((name) => name !== "key").map(normalize),
];
/** Outside a listing, these may be meant for the host's authentication, since an `EventSource` cannot send headers. */
const ownerFields = ["caller", "user", "tenant", "zone"];

/**
 * Returns a route's parameters under their declared names. `threadId`, `thread_id` and `thread` are the same.
 *
 * @throws `InvalidArgument` for a misspelled parameter, one that this route would ignore, or conflicting values.
 */
export function parseQuery(route: string, given: URLSearchParams): URLSearchParams {
  const accepted = routeParameters[route] ?? [];
  const misplaced = listingRoute.test(route)
    ? [...requestFields, ...ownerFields]
    : /^(GET|DELETE) /.test(route)
      ? []
      : requestFields;
  const query = new URLSearchParams();
  for (const [written, value] of given) {
    const normalized = normalize(written);
    const isGiven = (name: string) => normalize(name) === normalized || synonyms[name]?.includes(normalized);
    const name = accepted.find(isGiven);
    if (name === undefined) {
      if (misplaced.some(isGiven) || accepted.some((known) => isMisspelling(normalized, normalize(known))))
        throw unknownParameterError(route, written.slice(0, 64), accepted);
    } else if (!repeatable.includes(name) && query.has(name) && query.get(name) !== value) {
      throw invalid(name, "is given twice with different values; send only one");
    } else query.append(name, value);
  }
  return query;
}

/** Drops case, separators, and a member such as those in `status[]` and `metadata.team`. */
function normalize(name: string): string {
  return name.toLowerCase().replace(/[.[].*|[-_]/gs, "");
}

/** Whether one insertion, deletion, replacement or swap turns one name into the other. Short names are too close to others. */
function isMisspelling(given: string, known: string): boolean {
  if (known.length < 5) return false;
  let start = 0;
  while (start < known.length && given[start] === known[start]) start++;
  const [a, b] = [given.slice(start), known.slice(start)];
  return a.slice(1) === b || a === b.slice(1) || a.slice(1) === b.slice(1) || a === `${b[1]}${b[0]}${b.slice(2)}`;
}

function unknownParameterError(route: string, name: string, accepted: readonly string[]): Error {
  const expected = accepted.length > 0 ? `it takes ${accepted.join(", ")}` : "it takes none";
  const hint = /^GET \/(runs|threads)$/.test(route)
    ? `. POST ${route.slice(4)}/search has more filters`
    : /^(GET|DELETE) /.test(route)
      ? ""
      : ". Send other fields in the JSON body";
  return invalid(name, `is not a query parameter of ${route}; ${expected}${hint}`);
}
