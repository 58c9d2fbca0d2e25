import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkId } from "../../../run/ids.ts";
import { type FetchHandler, rulesForOrigins } from "../../../server/http/cors.ts";
import { toErrorResponse } from "../../../server/http/error-response.ts";
import { type HttpGuardOptions, withHttpGuard } from "../../../server/http/http-guard.ts";
import { checkAuthorizeOption, maskServerError, requireAccess } from "../chat-access.ts";
import { decodeSegment, parseChatId } from "../chat-request.ts";
import { turnHeader } from "../ui-stream/ui-stream-protocol.ts";
import type { TurnClient, TurnOwner, TurnPosition } from "./caller/turn-client-interface.ts";

/** What a page asks to do with a chat's turn, for the application to allow or deny. */
export interface TurnAccess {
  /** The incoming request, with the page's cookies and headers. */
  readonly request: Request;
  /** Chosen by the client: up to 128 letters, digits and `_.:@-`. */
  readonly chatId: string;
  /** `stream` for a `GET`, and `stop` for a `DELETE`. */
  readonly action: "stream" | "stop";
}

type TurnAuthorization = (TurnOwner & { readonly threadId?: string }) | boolean | null | undefined;

/** Options for `turnHandler`. */
export interface TurnHandlerOptions extends HttpGuardOptions {
  /**
   * Returns the `user`, `tenant` and `threadId` that the `POST` route gives the turn, or `true` if it gives no owner. The chat ID is the
   * default `threadId`. Anything else denies the request with status 403.
   */
  readonly authorize: (access: TurnAccess) => TurnAuthorization | Promise<TurnAuthorization>;
  /** Receives server errors, of which clients see only the code. Default: `console.error`. */
  readonly onError?: (error: unknown) => unknown;
}

const optionNames: OptionNames<TurnHandlerOptions> = { authorize: true, onError: true, origins: true, hosts: true };

/**
 * Creates a fetch handler that resumes (`GET`) and stops (`DELETE`) a chat's turn at `<api>/<id>/stream`, for `turnFetch` and the AI SDK's
 * own transport. `turn` is an app's turn, or the result of `connectTurn`.
 *
 * @throws `InvalidArgument` for an invalid turn or option.
 * @example
 * ```ts
 * const handler = turnHandler(app.graphs.answer, {
 *   authorize: async ({ request, chatId }) => ({ user: await requireOwner(request, chatId) }),
 * });
 * export { handler as GET, handler as DELETE };
 * ```
 */
export function turnHandler(
  turn: Pick<TurnClient<never, unknown>, "resume" | "stop">,
  options: TurnHandlerOptions,
): FetchHandler {
  if (typeof turn?.resume !== "function" || typeof turn.stop !== "function")
    throw invalid("turn", "must be a durableTurn, such as app.graphs.answer, or the awaited result of connectTurn()");
  checkAuthorizeOption(options?.authorize);
  checkNames("", options, optionNames);
  const { authorize, onError = console.error, origins, hosts } = options;
  const cors = origins === undefined ? undefined : { ...rulesForOrigins(origins), exposed: [turnHeader] };

  const answer = async ({ action }: TurnAccess, threadId: string, owner: TurnOwner, position: TurnPosition) => {
    if (action === "stop") {
      await turn.stop(threadId, owner, position);
      return new Response(null, { status: 204 });
    }
    const response = await turn.resume(threadId, owner, position);
    // A page that is in the middle of an answer must not take the lack of one for its end.
    const isMissing = response.status === 204 && position.steps !== undefined;
    return isMissing ? toErrorResponse(new AgentmaticError("NotFound", "The chat has no such turn.")) : response;
  };

  return withHttpGuard({ cors, hosts }, async (request) => {
    try {
      const access = readAccess(request);
      const { threadId = access.chatId, user, tenant, caller } = requireAccess(await authorize(access));
      return await answer(access, threadId, { user, tenant, caller } as TurnOwner, readPosition(request)).catch(
        (thrown: unknown) => toErrorResponse(maskServerError(thrown, onError)),
      );
    } catch (thrown) {
      if (!AgentmaticError.is(thrown)) onError(thrown);
      return toErrorResponse(thrown);
    }
  });
}

function readAccess(request: Request): TurnAccess {
  const action = request.method === "GET" ? "stream" : request.method === "DELETE" ? "stop" : undefined;
  const id = /([^/]+)\/stream\/?$/.exec(new URL(request.url).pathname)?.[1];
  if (!action || !id) throw new AgentmaticError("NotFound", "Unknown route. Use GET or DELETE at {api}/{id}/stream.");
  return { request, chatId: parseChatId(decodeSegment(id)), action };
}

function readPosition({ headers }: Request): TurnPosition {
  const header = headers.get(turnHeader);
  if (header === null) return {};
  const [, run, steps] = /^(\S+)(?: (\d{1,9}))?$/.exec(header) ?? [];
  const runId = run && decodeSegment(run);
  if (!runId) throw invalid(turnHeader, "must be the ID of a run, and optionally a number of steps");
  checkId(turnHeader, runId);
  return { runId, steps: steps === undefined ? undefined : Number(steps) };
}
