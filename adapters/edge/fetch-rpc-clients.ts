/** RPC clients that use `fetch` instead of sockets, for browsers and edge runtimes. */
import type { Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-web";
import { announceWaits } from "../../src/engine/graph/nodes/remote-wait.ts";
import { invalid } from "../../src/errors.ts";
import { type Ports, systemPorts } from "../../src/ports.ts";
import type { RunsApi } from "../../src/run/api/runs-api.ts";
import { retryOnTokenExpiry } from "../../src/run/auth/retry-on-token-expiry.ts";
import type { Dialer } from "../../src/run/worker-protocol-types.ts";
import { runClient } from "../../src/server/rpc/runs/client.ts";
import { createFailoverRuns } from "../../src/server/rpc/runs/failover-runs-client.ts";
import { CallPerRunLink } from "../../src/server/rpc/worker/call-per-run-link.ts";
import { workerClient } from "../../src/server/rpc/worker/client.ts";
import { bearerTokenInterceptor, type Token } from "../host/auth/client-bearer-interceptor.ts";
import { checkHttpUrl } from "./check-http-url.ts";

/** Options for clients that connect through `fetch`. */
export interface FetchOptions {
  /** The RPC protocol. Default: `connect`. */
  readonly protocol?: "connect" | "grpc-web";
  /** The bearer token to send, or a function that returns one for each call. */
  readonly token?: Token;
  /** Replaces the global `fetch`, for example with that of a service binding. */
  readonly fetch?: (request: Request) => Promise<Response>;
}

/**
 * Creates a client for the runs API served by `edgeWorker`, `runsFetch` or `serveRuns`. Waits and event streams
 * continue when a server restarts. With several URLs, calls also fail over to the next one.
 *
 * @throws `InvalidArgument` for an invalid URL.
 */
export function connectRuns(url: string | readonly string[], options: FetchOptions = {}): Required<RunsApi> {
  const createClient = (field: string, baseUrl: string) =>
    retryOnTokenExpiry(runClient(createTransport(field, baseUrl, options)));
  if (typeof url === "string") return announceWaits(createFailoverRuns(createClient("url", url), systemPorts));
  if (url.length === 0) throw invalid("url", "must list at least one URL");
  const clients = url.map((baseUrl, index) => createClient(`url[${index}]`, baseUrl));
  return announceWaits(createFailoverRuns(clients, systemPorts));
}

/**
 * Creates a `transport` for `ClusterConfig` or `edgeWorker` that uses individual requests instead of a bidirectional
 * stream. Use it for edge workers and for workers behind HTTP/1.1 proxies.
 */
export function overFetch({ ports = systemPorts, ...options }: FetchOptions & { readonly ports?: Ports } = {}): Dialer {
  return {
    dial(address) {
      const client = workerClient(createTransport("workers", address, options));
      const link = new CallPerRunLink(client, ports);
      return { ...client, link: (inbound, signal) => link.link(inbound, signal) };
    },
  };
}

function createTransport(
  field: string,
  url: string,
  { protocol = "connect", token, ...options }: FetchOptions,
): Transport {
  checkHttpUrl(field, url);
  const create = protocol === "connect" ? createConnectTransport : createGrpcWebTransport;
  return create({
    baseUrl: url,
    useBinaryFormat: true,
    interceptors: token === undefined ? [] : [bearerTokenInterceptor(token)],
    // Edge runtimes lack `redirect: "error"`, so "manual" is the only way not to follow redirects.
    fetch: (input, init) => (options.fetch ?? fetch)(new Request(input, { ...init, redirect: "manual" })),
  });
}
