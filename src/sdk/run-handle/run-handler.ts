import type { Plan } from "../../engine/graph/execution-plan.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../errors.ts";
import { systemPorts } from "../../ports.ts";
import { checkId } from "../../run/ids.ts";
import { isPlainObject } from "../../run/request/field-validators.ts";
import type { FetchHandler } from "../../server/http/cors.ts";
import { toErrorResponse } from "../../server/http/error-response.ts";
import { type HttpGuardOptions, withHttpGuard } from "../../server/http/http-guard.ts";
import { parseJsonBody, readBytes } from "../../server/http/request-body.ts";
import { eventStreamHeaders, serverSentEvents } from "../../server/http/server-sent-events.ts";
import { toReaderJson } from "../../storage/checkpoint/codec/to-lossy-json.ts";
import { heartbeatIntervalMs } from "../../util/stream-keepalive.ts";
import { toPublicRun } from "./end-user-run.ts";
import type { RunOwnerOptions, RunSnapshot, SubmittedRun } from "./submitted-run.ts";

/** What a page asks to do with a run, for the application to allow or deny. */
export interface RunAccess {
  /** The incoming request. Leave its body unread. */
  readonly request: Request;
  /** Chosen by the page. */
  readonly runId: string;
  readonly action: "status" | "watch" | "answer" | "cancel";
}

type Authorization = RunOwnerOptions | boolean | null | undefined;

/** Options for `runHandler`. */
export interface RunHandlerOptions extends HttpGuardOptions {
  /**
   * Decides on every request, and again each minute of a `watch`. Return `{ user, tenant }` to allow only that owner's runs, or
   * `true` to allow the run regardless of its owner. Anything else denies the request with status 403.
   */
  readonly authorize: (access: RunAccess) => Authorization | Promise<Authorization>;
  /** Receives server errors, of which pages see only the code. Default: `console.error`. */
  readonly onError?: (error: unknown) => unknown;
}

interface GraphWithRuns {
  run(id: string, options?: RunOwnerOptions): SubmittedRun;
  /** Absent behind a URL, where the server decides what an end user sees. */
  readonly plan?: Plan;
}

const optionNames: OptionNames<RunHandlerOptions> = { authorize: true, onError: true, origins: true, hosts: true };
const methods: Readonly<Record<string, string>> = { status: "GET", watch: "GET", answer: "POST", cancel: "POST" };
const maxAnswerBytes = 1024 * 1024;
/** The page then reconnects, which ends the watch of a session that has been revoked. */
const maxWatchMs = 60_000;

/**
 * Creates a fetch handler with which a page follows a run, under the application's own session. Use `createRunStore` in the
 * page. The page sees progress, its own interrupts and the output, but no request for staff and no text of an error.
 *
 * - `GET {api}/{id}/status` returns the run's snapshot, and `GET {api}/{id}/watch` streams it as server-sent events.
 * - `POST {api}/{id}/answer` takes `{ interruptId, value }`.
 * - `POST {api}/{id}/cancel` cancels the run.
 *
 * @throws `InvalidArgument` for an invalid graph or option.
 * @example
 * ```ts
 * const runs = runHandler(app.graphs.invoice, { authorize: async ({ request }) => ({ user: await requireUserId(request) }) });
 * export { runs as GET, runs as POST };
 * ```
 */
export function runHandler(
  target: GraphWithRuns | { readonly graph: GraphWithRuns },
  options: RunHandlerOptions,
): FetchHandler {
  const graph = ((target as { readonly graph?: GraphWithRuns } | undefined)?.graph ?? target) as GraphWithRuns;
  if (typeof graph?.run !== "function") throw invalid("graph", "must be a compiled graph, a workflow or an agent");
  if (typeof options?.authorize !== "function")
    throw invalid("authorize", "must be a function that decides who may follow a run; () => true allows everyone");
  checkNames("", options, optionNames);
  const { authorize, origins, hosts, onError = console.error } = options;
  const format = (snapshot: RunSnapshot) =>
    toReaderJson(graph.plan ? toPublicRun(snapshot, graph.plan, graph.plan.agent !== undefined) : snapshot);
  const mask = (thrown: unknown) => maskServerError(thrown, onError);
  return withHttpGuard({ origins, hosts }, async (request) => {
    let run: SubmittedRun;
    let access: RunAccess;
    try {
      access = readAccess(request);
      run = graph.run(access.runId, { ...requireOwner(await authorize(access)), asEndUser: true });
    } catch (thrown) {
      if (!AgentmaticError.is(thrown)) onError(thrown);
      return toErrorResponse(thrown);
    }
    try {
      if (access.action === "watch") return await streamSnapshots(run, format, mask);
      if (access.action === "status")
        return Response.json(format(await run.get()), { headers: { "cache-control": "no-store" } });
      if (access.action === "cancel") await run.cancel();
      else {
        const { interruptId, value } = parseJsonBody(await readBytes(request, maxAnswerBytes));
        await run.answer(interruptId as string, value);
      }
      return new Response(null, { status: 204 });
    } catch (thrown) {
      return toErrorResponse(mask(thrown));
    }
  });
}

function readAccess(request: Request): RunAccess {
  const [, id = "", action = ""] = /([^/]+)\/(\w+)\/?$/.exec(new URL(request.url).pathname) ?? [];
  if (methods[action] !== request.method) {
    const routes = "GET {api}/{id}/status, GET {api}/{id}/watch, POST {api}/{id}/answer or POST {api}/{id}/cancel";
    throw new AgentmaticError("NotFound", `Unknown run route. Use ${routes}.`);
  }
  let runId: string;
  try {
    runId = decodeURIComponent(id);
  } catch {
    throw invalid("runId", "is not validly percent-encoded");
  }
  checkId("runId", runId);
  return { request, runId, action: action as RunAccess["action"] };
}

/** A returned `Response`, or an object without an owner, must not grant access to every run. */
function requireOwner(authorization: Authorization): RunOwnerOptions {
  if (authorization === true) return {};
  if (isPlainObject(authorization) && (authorization.user || authorization.tenant || authorization.caller))
    return authorization;
  throw new AgentmaticError("PermissionDenied", "You do not have access to this run.");
}

/** Waits for the first snapshot, so that a run which cannot be read gets an error status. */
async function streamSnapshots(
  run: SubmittedRun,
  format: (snapshot: RunSnapshot) => unknown,
  mask: (thrown: unknown) => unknown,
): Promise<Response> {
  const { timers } = systemPorts;
  const stop = new AbortController();
  const cancelLimit = timers.after(maxWatchMs, () => stop.abort());
  const snapshots = (async function* () {
    try {
      yield* run.watch({ signal: stop.signal });
    } finally {
      cancelLimit();
    }
  })();
  const toEvent = (snapshot: RunSnapshot) => `data: ${JSON.stringify(format(snapshot))}\n\n`;
  const first = await snapshots.next();
  const body = serverSentEvents({
    items: snapshots,
    format: toEvent,
    // The page reconnects, and gets the error as a status if it persists.
    formatError: (thrown) => {
      if (!stop.signal.aborted) mask(thrown);
      return "";
    },
    opening: first.done ? "" : toEvent(first.value),
    heartbeat: { text: ":\n\n", intervalMs: heartbeatIntervalMs },
    timers,
    onDisconnect: () => stop.abort(),
  });
  return new Response(body, { headers: eventStreamHeaders });
}

/** The errors of stores and workers name hosts and files, so pages get only their code. */
function maskServerError(thrown: unknown, report: (error: unknown) => unknown): unknown {
  const { code, details } = AgentmaticError.from(thrown);
  if (/^(interruptId|body|resume)\b/.test(String(details.field))) return thrown;
  if (code === "NotFound") return new AgentmaticError(code, "The run was not found.");
  report(thrown);
  return new AgentmaticError(code, "The request for the run failed. See the server's log.");
}
