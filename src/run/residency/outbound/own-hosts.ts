/**
 * The addresses of this process's own store, workers and peers. The outbound guard lets connections to them through,
 * because residency has other checks for them. Adapters add each address before they connect to it.
 */
import { isLoopback, portOf } from "./socket-url.ts";

/** Workers get new addresses when they restart. The address that was used longest ago is forgotten first. */
const maxOwnHosts = 10_000;

// Shared by all copies of this package in a process, since any of them may have installed the guard.
const key = Symbol.for("agentmatic.own-hosts");
const parentKey = Symbol.for("agentmatic.parent-server");
const globals = globalThis as { [key]?: Set<string>; [parentKey]?: Set<string> };

export function allowOwnHost(url: URL): void {
  globals[key] ??= new Set();
  const hosts = globals[key];
  const address = addressOf(url);
  hosts.delete(address);
  hosts.add(address);
  if (hosts.size > maxOwnHosts) hosts.delete(hosts.values().next().value!);
}

export function isOwnHost(url: URL): boolean {
  const isOwn = globals[key]?.has(addressOf(url)) ?? false;
  if (isOwn) allowOwnHost(url);
  return isOwn;
}

function addressOf(url: URL): string {
  return `${isLoopback(url.hostname) ? "localhost" : url.hostname}:${portOf(url)}`;
}

/** Declares the server that started this worker. It is on the same machine, and so in the region of the worker's runs. */
export function allowParentServer(urls: readonly URL[]): void {
  allowOwnHost(urls[0]!);
  // The last URL is the one that it listens on. A public name may lead through a proxy anywhere.
  globals[parentKey] = new Set(urls.filter((url) => url === urls.at(-1) || isLoopback(url.hostname)).map(addressOf));
}

export function isParentServer(url: URL): boolean {
  return globals[parentKey]?.has(addressOf(url)) ?? false;
}
