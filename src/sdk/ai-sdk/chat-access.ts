/** What `chatHandler` and `turnHandler` let a client do and see. */
import { AgentmaticError, checkNames, invalid } from "../../errors.ts";
import { checkId } from "../../run/ids.ts";
import { isObject, isPlainObject } from "../../run/request/field-validators.ts";
import { type ChatConfig, configNames } from "./chat-agent.ts";

export type Authorization = ChatConfig | boolean | null | undefined;

export function checkAuthorizeOption(authorize: unknown): void {
  if (typeof authorize !== "function")
    throw invalid("authorize", "must be a function that decides who may use a chat; () => true allows everyone");
}

export function requireAccess(authorization: Authorization): ChatConfig {
  if (authorization === true) return {};
  if (!isObject(authorization)) throw new AgentmaticError("PermissionDenied", "You do not have access to this chat.");
  // A returned `Response` or a misspelt `threadId` must not grant access to the thread that the client names.
  if (!isPlainObject(authorization)) throw invalid("authorize", "must return a boolean or a plain object of options");
  checkNames("authorize().", authorization, configNames);
  if ("threadId" in authorization) checkId("authorize().threadId", authorization.threadId);
  return authorization;
}

/**
 * Whether `authorize` has said who the client is, but has left the choice of the thread to the client. A `user` that is undefined
 * counts, so that a visitor who has not signed in cannot open a user's chat.
 */
export function isOwnerOnly(config: ChatConfig): boolean {
  return !config.threadId && !config.staff && ["user", "caller", "tenant"].some((field) => field in config);
}

/** The errors of stores and workers name hosts and files, so clients get only their code. */
export function maskServerError(thrown: unknown, report: (error: unknown) => unknown): unknown {
  if (AgentmaticError.is(thrown, "InvalidArgument", "AlreadyExists", "Conflict", "ThreadBusy", "ResourceExhausted"))
    return thrown;
  if (AgentmaticError.is(thrown) && thrown.details.field === "resume") return thrown;
  report(thrown);
  return new AgentmaticError(AgentmaticError.from(thrown).code, "The chat request failed. See the server's log.");
}
