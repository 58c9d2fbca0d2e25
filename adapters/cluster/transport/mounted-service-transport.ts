/** Reaches a runs API that a web backend serves under a path. Such backends speak HTTP/1.1, which rules out gRPC. */
import type { Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { invalid } from "../../../src/errors.ts";
import { readPem } from "../../host/auth/tls.ts";
import { clientInterceptors, type DialOptions, workerUrl } from "./rpc-connection.ts";

/** Whether the address is a URL with a path, such as `https://shop.example/api/agents`. */
export function isMountedService(address: string): boolean {
  return /^https?:\/\/[^/?#]*\/+[^/?#]/.test(address);
}

/** Returns the origin of a server's address, with or without a path. Throws `InvalidArgument` for an invalid one. */
export function originOf(address: string, secure: boolean): string {
  return workerUrl(isMountedService(address) ? address.slice(0, findPath(address)) : address, secure);
}

function findPath(url: string): number {
  return url.indexOf("/", url.indexOf("//") + 2);
}

/** Throws `InvalidArgument` for an invalid URL. */
export function createMountedServiceTransport(
  address: string,
  options: Pick<DialOptions, "tls" | "token" | "region">,
): Transport {
  const { tls } = options;
  const origin = originOf(address, tls !== undefined);
  const path = isMountedService(address) ? address.slice(findPath(address)) : "";
  if (/[?#]/.test(path)) throw invalid("address", `the path after "${origin}" must have no query or fragment`);
  return createConnectTransport({
    httpVersion: "1.1",
    baseUrl: origin + path,
    interceptors: clientInterceptors(options),
    acceptCompression: [],
    ...(tls && { nodeOptions: { ...readPem(tls), ...(tls.serverName && { servername: tls.serverName }) } }),
  });
}
