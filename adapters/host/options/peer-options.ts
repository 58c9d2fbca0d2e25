/** Options and validation for a worker that runs as a peer, in a cluster with no separate coordinator. */

import type { ConnectRouter } from "@connectrpc/connect";
import type { QueueOptions } from "../../../src/cluster/coordinator/queue/limits.ts";
import type { LoadBalancing, Strategy } from "../../../src/cluster/placement/strategies.ts";
import { type AgentmaticError, invalid } from "../../../src/errors.ts";
import type { ContextOf } from "../../../src/run/api/runs-api.ts";
import type { Principal } from "../../../src/run/auth/principal.ts";
import { checkBooleanOptions, isObject } from "../../../src/run/request/field-validators.ts";
import type { WebhookSettings } from "../../../src/scheduler/webhooks/webhook-settings.ts";
import type { RegionResolver } from "../auth/caller-authorization.ts";
import type { ClusterToken } from "../auth/cluster-token.ts";
import type { JwtIssuer } from "../auth/jwt.ts";
import type { TlsOptions } from "../auth/tls.ts";
import { parseAddress } from "../network/address.ts";
import type { Fallback, Handlers } from "../server/request-listener.ts";
import type { RaftMetrics } from "../telemetry/metrics-sampler.ts";

/** How peers decide run ownership: built-in Raft, an external etcd cluster, or the store's leases alone. */
export type Consensus = "raft" | "etcd" | "store";

export const consensusBackends: readonly Consensus[] = ["raft", "etcd", "store"];

export interface EtcdSettings {
  /** Members of one etcd cluster, as in `http://etcd-1:2379`. */
  readonly endpoints: readonly string[];
  /** The name that prefixes this cluster's etcd keys. Default: the store's ID. */
  readonly cluster?: string;
  readonly user?: string;
  readonly password?: string;
  /** PEM text. */
  readonly tls?: { readonly ca?: string; readonly cert?: string; readonly key?: string };
}

export interface PeerOptions {
  /** The advertised `HOST:PORT` of every peer, including this one. */
  readonly peers: readonly string[];
  /** Identifies this process in `peers` by address, host name or first DNS label. Default: the `listen` address. */
  readonly id?: string;
  /** Default: `raft`. */
  readonly consensus?: Consensus;
  /** Required for `raft`: a persistent directory used only by this peer. */
  readonly dataDir?: string;
  /** For `raft`, on first start: take over a store whose previous cluster is permanently gone. */
  readonly newCluster?: boolean;
  /** Connection settings, required for `etcd`. */
  readonly etcd?: EtcdSettings;
  /** Time without a heartbeat after which a worker's runs are handed off. Default: 3,000. */
  readonly heartbeatTimeoutMs?: number;
  /** Time without renewal after which a peer's runs or a lease are taken over. Default: 6,000. */
  readonly takeoverMs?: number;
  /** Chooses the peer for a run. Default: the peer that accepted it, or the least loaded one if that peer is full. */
  readonly loadBalancing?: LoadBalancing | Strategy;
  /** Trusts a peer's region, including this peer's, only if its certificate or a token from this issuer attests it. */
  readonly attested?: boolean | JwtIssuer;
  /** This peer's queue capacity, and the limits and fair shares per tenant or user. */
  readonly queue?: QueueOptions;
  /** Needed for runs with a `webhook`; the same for all peers. */
  readonly webhooks?: WebhookSettings;
  /** Derives a run's context from the request headers. */
  readonly contextOf?: ContextOf;
  /** Serves the web console at `/console`. Default: false. */
  readonly console?: boolean;
}

export interface ResolvedPeerOptions extends PeerOptions {
  /** This process's entry in `peers`. */
  readonly self: string;
  readonly consensus: Consensus;
  /** The bearer token sent to other peers. */
  readonly token?: string | (() => string) | undefined;
  readonly clusterToken?: ClusterToken;
  /** Used for both incoming and outgoing connections. */
  readonly tls?: TlsOptions | undefined;
}

/** The additional services that a worker provides when it is a peer. */
export interface PeerServer {
  readonly routes: (router: ConnectRouter) => void;
  /** Serves the JSON runs API. */
  readonly fetch: Fallback;
  /** Builds handlers restricted to a caller's tenant, residency rule and region. */
  readonly handlersFor: (principal: Principal) => Handlers;
  readonly resolveRegion: RegionResolver;
  /** The reason this peer is not ready, or undefined if it is ready. */
  readonly problem: string | undefined;
  /** This peer's Raft status, or undefined with another consensus backend. */
  readonly raft: RaftMetrics | undefined;
  /** Calls `listener` whenever `problem` has changed. */
  onChange(listener: () => void): () => void;
  /** Resolves if this peer fails permanently. The process should then exit. */
  readonly failure: Promise<AgentmaticError>;
  /** Starts coordinating runs, including those of failed peers. Waits if the store is unreachable. */
  start(): Promise<void>;
  /** Makes clients that are streaming runs reconnect to another peer. */
  retire(): void;
  /** Releases this peer's runs to the other peers. */
  close(): Promise<void>;
}

/** Validates the options and finds this process in the peer list. Throws `InvalidArgument`. */
export function resolvePeerOptions(options: PeerOptions, listen: string): ResolvedPeerOptions {
  const { peers, id, consensus = "raft" } = options;
  checkBooleanOptions(options, ["newCluster", "console"], "peer.");
  if (!isObject(options.attested)) checkBooleanOptions(options, ["attested"], "peer.");
  for (const [index, peer] of peers.entries()) {
    const { host, port } = parseAddress("peers", peer);
    if (port === 0 || host === "0.0.0.0")
      throw invalid("peers", `"${peer}" cannot be dialled by other peers; use a specific host and a non-zero port`);
    if (peers.indexOf(peer) !== index) throw invalid("peers", `${peer} is listed twice`);
  }
  if (peers.length === 0) throw invalid("peers", "must list the addresses of all peers");
  if (!consensusBackends.includes(consensus)) {
    throw invalid("consensus", `"${String(consensus)}" is not one of ${consensusBackends.join(", ")}`);
  }
  if (consensus === "raft" && peers.length === 2) {
    throw invalid("peers", "two Raft peers lose quorum if either fails; use one, three or five", "two-raft-peers");
  }
  if (consensus === "raft" && !options.dataDir) {
    throw invalid("dataDir", "is required for consensus raft, which must persist votes and its log across restarts");
  }
  if (consensus === "etcd" && !options.etcd?.endpoints.length) {
    throw invalid("etcd", "is required for consensus etcd; list the member URLs, such as http://etcd-1:2379");
  }
  return { ...options, consensus, self: id === undefined ? findPeerByAddress(listen, peers) : findPeerById(id, peers) };
}

function findPeerById(id: string, peers: readonly string[]): string {
  const found = peers.filter((peer) => {
    const { host } = parseAddress("peers", peer);
    return [peer, host, host.split(".")[0]].includes(id);
  });
  if (found.length === 1) return found[0]!;
  const problem = found.length === 0 ? "matches no peer" : `matches several peers (${found.join(" and ")})`;
  throw invalid(
    "id",
    `"${id}" ${problem}; use one of ${peers.join(", ")}`,
    found.length === 0 ? "no-match" : "ambiguous",
  );
}

function findPeerByAddress(listen: string, peers: readonly string[]): string {
  if (peers.includes(listen)) return listen;
  throw invalid("id", `is required because --listen ${listen} is not in the peer list (${peers.join(", ")})`);
}
