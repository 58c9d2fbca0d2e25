/** Creates and filters the errors that several routes share. */
import { AgentmaticError } from "../../../errors.ts";
import { AuthRejection } from "./authorizer.ts";

/** Another user's resource gets this error too, so that its existence stays hidden. */
export function notFound(resource: string, id: string): AgentmaticError {
  return new AgentmaticError("NotFound", `${resource} ${id} was not found.`, { details: { resource } });
}

export function ignoreNotFound(thrown: unknown): undefined {
  if (AgentmaticError.is(thrown, "NotFound")) return undefined;
  throw thrown;
}

/** For requests that span resources, in which one that is missing or denied must not fail the rest. */
export function ignoreDenied(thrown: unknown): undefined {
  const isRejected = thrown instanceof AuthRejection && [401, 403, 404].includes(thrown.init.status ?? 0);
  return isRejected || AgentmaticError.is(thrown, "PermissionDenied") ? undefined : ignoreNotFound(thrown);
}

export function unsupported(feature: string, alternative: string): AgentmaticError {
  return new AgentmaticError("Unsupported", `${feature} is not supported. ${alternative}`, { details: { feature } });
}
