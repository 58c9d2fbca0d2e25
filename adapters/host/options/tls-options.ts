/** Reads TLS settings from flags and the environment. */
import type { TlsOptions } from "../auth/tls.ts";
import type { Env } from "../config/environment.ts";

export interface TlsFlags {
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly tlsCa?: string;
}

/** Returns undefined if TLS is not configured. An empty flag, such as an unset shell variable, counts as absent. */
export function tlsFrom(env: Env, flags: TlsFlags = {}): TlsOptions | undefined {
  const cert = flags.tlsCert || env.AGENTMATIC_TLS_CERT;
  const key = flags.tlsKey || env.AGENTMATIC_TLS_KEY;
  const ca = flags.tlsCa || env.AGENTMATIC_TLS_CA;
  const given = Object.entries({ cert, key, ca }).filter(([, file]) => file);
  return given.length === 0 ? undefined : Object.fromEntries(given);
}
