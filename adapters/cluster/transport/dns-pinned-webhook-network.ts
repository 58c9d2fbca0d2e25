/** Resolves webhook hosts, and connects only to the addresses that were checked. */
import { lookup } from "node:dns/promises";
import { isIP, type LookupFunction } from "node:net";
import type { WebhookNetwork, WebhookRequest } from "../../../src/scheduler/webhooks/webhooks.ts";
import { isPrivateHost } from "../../host/network/private-hosts.ts";

export const webhookNetwork: WebhookNetwork = { isPrivateHost, resolve, post };

async function resolve(hostname: string): Promise<readonly string[]> {
  const found = await lookup(hostname.replace(/^\[|\]$/g, ""), { all: true });
  return found.map(({ address }) => address);
}

async function post(
  url: URL,
  addresses: readonly string[],
  { headers, body, signal }: WebhookRequest,
): Promise<number> {
  const pinned = addresses.map((address) => ({ address, family: isIP(address) }));
  const lookupPinned: LookupFunction = (_hostname, { all }, callback) => {
    // Asynchronous like a real lookup: the request has yet to attach its socket's error listener.
    setImmediate(() => (all ? callback(null, pinned) : callback(null, pinned[0]!.address, pinned[0]!.family)));
  };
  // Importing `node:http` takes about as long as starting Node, so it waits for the first webhook.
  const { request } = url.protocol === "https:" ? await import("node:https") : await import("node:http");
  return await new Promise((resolve, reject) => {
    // A pooled socket or the global agent's proxy would bypass the pinned addresses.
    request(url, { method: "POST", headers, signal, lookup: lookupPinned, agent: false }, (response) => {
      resolve(response.statusCode ?? 0);
      response.destroy();
    })
      .on("error", reject)
      .end(body);
  });
}
