import { AgentmaticError } from "../errors.ts";

/**
 * Throws `PermissionDenied` unless the Host header is a loopback name. This stops DNS rebinding, in which a page points
 * its own domain at this machine to read responses as same-origin.
 */
export function checkLoopbackHost(headers: Headers): void {
  const host = headers.get("host");
  const { hostname = "" } = (host && URL.parse(`http://${host}`)) || {};
  if (host === null || /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/.test(hostname)) return;
  throw new AgentmaticError(
    "PermissionDenied",
    "The Host header is not a loopback name. Connect to this port as localhost or 127.0.0.1.",
  );
}
