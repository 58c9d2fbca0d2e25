import type { Env } from "../../adapters/host/config/environment.ts";
import { invalid } from "../../src/errors.ts";
import type { Flags } from "../worker-cli/flags.ts";
import { isListenerExposed } from "./auth-options.ts";

/** Where `serve` and `dev` listen, and where the other commands look for them. */
export const defaultServer = "127.0.0.1:9095";

/**
 * Returns the address for `PORT`, or undefined if it is not set. Hosting platforms expect all interfaces, but a stray
 * variable must not expose a worker, so one without authentication stays on loopback.
 */
export function addressFromPort(flags: Flags, env: Env): string | undefined {
  const port = portFrom(env);
  if (port === undefined) return undefined;
  const listen = `0.0.0.0:${port}`;
  return isListenerExposed({ ...flags, listen }, env) ? `127.0.0.1:${port}` : listen;
}

/** Throws `InvalidArgument` if `PORT` is set to anything but a port number. */
export function portFrom({ PORT: port }: Env): string | undefined {
  if (!port) return undefined;
  if (!/^\d{1,5}$/.test(port) || Number(port) > 65_535) throw invalid("PORT", "must be a number from 0 to 65535");
  return port;
}
