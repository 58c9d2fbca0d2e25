import { isLoopback } from "../network/address.ts";
import type { TlsOptions } from "./tls.ts";

/**
 * Which strangers could call a port that checks no credentials: other machines, web pages on this machine whose domain points
 * at it (DNS rebinding), or none.
 */
export type Exposure = "network" | "local-pages" | "none";

export function exposureOf(host: string, tls: TlsOptions | undefined): Exposure {
  if (tls?.ca !== undefined) return "none";
  if (!isLoopback(host)) return "network";
  // A browser rejects the certificate under another site's name.
  return tls ? "none" : "local-pages";
}
