/** The console's only way to the server: the public `RunService`, called with the user's token. */
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { withLocalTimes } from "../format.ts";
import { RunService } from "./messages.ts";
import { currentIdToken, forgetSession, hasOidcSession, signOut } from "./oidc-session.ts";

const baseUrl = location.origin + location.pathname.replace(/\/(console\/?)?$/, "");
/** Unlike a cookie, session storage is never sent with another site's requests. */
const tokenKey = `agentmatic.token ${baseUrl}`;
const token = sessionStorage.getItem(tokenKey);

export const hasToken = token !== null || hasOidcSession;

export const client = createClient(
  RunService,
  createConnectTransport({
    baseUrl,
    useBinaryFormat: true,
    defaultTimeoutMs: 60_000,
    interceptors: [
      (next) => async (request) => {
        const bearer = hasOidcSession ? await currentIdToken() : token;
        if (!bearer) return await next(request);
        // The token is checked here, because the browser would reject the header with a `TypeError` that looks like a lost connection.
        const unsendable = /[^ -~]/u.exec(bearer);
        if (unsendable)
          throw refuseToken(`Character ${unsendable.index + 1} of the token cannot be sent in an HTTP header.`);
        request.header.set("authorization", `Bearer ${bearer}`);
        return await next(request).catch((error: unknown) => {
          throw messageOf(error) === "HTTP 431" ? refuseToken("The token is too long for the server.") : error;
        });
      },
    ],
  }),
);

/** Reloads the page, so that nothing fetched with the previous token remains. */
export function setToken(next: string | undefined): void {
  if (next) sessionStorage.setItem(tokenKey, next);
  else sessionStorage.removeItem(tokenKey);
  if (hasOidcSession && !next) return void signOut();
  forgetSession();
  location.reload();
}

export function hasCode(error: unknown, code: Code): boolean {
  return error instanceof ConnectError && error.code === code;
}

/** `fetch` reports a network failure as a `TypeError`. */
export function isDisconnected(error: unknown): boolean {
  return hasCode(error, Code.Unavailable) || (error instanceof ConnectError && error.cause instanceof TypeError);
}

export function isOutcomeUnknown(error: unknown): boolean {
  return isDisconnected(error) || hasCode(error, Code.DeadlineExceeded);
}

export function messageOf(error: unknown): string {
  return withLocalTimes(ConnectError.from(error).rawMessage);
}

function refuseToken(problem: string): ConnectError {
  return new ConnectError(`${problem} Copy the token again.`, Code.Unauthenticated);
}
