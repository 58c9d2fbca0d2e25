/** Options of the etcd backend and their validation. */
import { invalid } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkMs } from "../../src/run/request/field-validators.ts";

export const defaultLeaseMs = 3_000;

/** TLS credentials as PEM text, not file paths. */
export interface EtcdTls {
  /** The CA certificate that verifies the servers. Defaults to the system trust store. */
  readonly ca?: string;
  /** The client certificate for mutual TLS. Requires `key`. */
  readonly cert?: string;
  readonly key?: string;
}

export interface EtcdOptions {
  /**
   * Server URLs of one etcd cluster, such as `http://a:2379`; use `https://` for TLS. The client fails over between
   * them.
   */
  readonly endpoints: readonly string[];
  /** The unique name of this peer. A process that joins under it replaces the previous process of that name. */
  readonly peer: string;
  /** Separates clusters that share one etcd. Defaults to "agentmatic". */
  readonly cluster?: string;
  /** The residency zone of the runs. Defaults to "" (no zone). */
  readonly zone?: string;
  readonly user?: string;
  readonly password?: string;
  readonly tls?: EtcdTls;
  /**
   * How long a peer may be unreachable before its runs are reassigned, rounded up to whole seconds. Defaults to 3,000.
   */
  readonly leaseMs?: number;
  readonly ports?: Ports;
}

/** Throws `InvalidArgument` with the option's name. Values are omitted because they may contain a password. */
export function checkOptions({ endpoints, peer, cluster = "agentmatic", zone = "", leaseMs, tls }: EtcdOptions): void {
  if (!Array.isArray(endpoints) || endpoints.length === 0) throw invalid("endpoints", "must list at least one URL");
  endpoints.forEach((text, index) => {
    const url = URL.canParse(text) ? new URL(text) : undefined;
    const isPlain =
      url && /^https?:$/.test(url.protocol) && url.username === "" && url.pathname === "/" && url.search === "";
    if (!isPlain) throw invalid(`endpoints[${index}]`, 'must look like "http://etcd-1:2379", or "https://…" for TLS');
  });
  if (tls && (tls.cert === undefined) !== (tls.key === undefined))
    throw invalid("tls", "cert and key must be set together");
  for (const [field, name] of Object.entries({ peer, cluster })) {
    if (!/^[\w.:[\]-]{1,255}$/.test(name)) throw invalid(field, "must be 1 to 255 letters, digits, and . : _ - [ ]");
  }
  if (!/^[a-z0-9-]{0,32}$/.test(zone)) throw invalid("zone", "must be at most 32 lowercase letters, digits or hyphens");
  checkMs("leaseMs", leaseMs);
}
