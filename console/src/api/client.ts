/** The console's only way to the server: the public `RunService`, called with the user's token. */
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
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
        if (bearer) request.header.set("authorization", `Bearer ${bearer}`);
        return await next(request);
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

/** `randomUUID` would need HTTPS. */
export function randomKey(): string {
  return [...crypto.getRandomValues(new BigUint64Array(2))].map((part) => part.toString(36)).join("");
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
  return ConnectError.from(error).rawMessage;
}
