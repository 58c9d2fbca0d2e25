/** Resolves webhook hosts, and connects only to the addresses that were checked. */
import { lookup } from "node:dns/promises";
import { request } from "node:http";
import { isIP, type LookupFunction } from "node:net";
import type { WebhookNetwork, WebhookRequest } from "../../../src/server/runs-service/webhooks/webhooks.ts";

export const webhookNetwork: WebhookNetwork = { resolve, post };

async function resolve(hostname: string): Promise<readonly string[]> {
  const found = await lookup(hostname.replace(/^\[|\]$/g, ""), { all: true });
  return found.map(({ address }) => address);
}

function post(url: URL, addresses: readonly string[], { headers, body, signal }: WebhookRequest): Promise<number> {
  const pinned = addresses.map((address) => ({ address, family: isIP(address) }));
  const lookupPinned: LookupFunction = (_hostname, { all }, callback) => {
    // Asynchronous like a real lookup: the request has yet to attach its socket's error listener.
    setImmediate(() => (all ? callback(null, pinned) : callback(null, pinned[0]!.address, pinned[0]!.family)));
  };
  return new Promise((resolve, reject) => {
    request(url, { method: "POST", headers, signal, lookup: lookupPinned }, (response) => {
      resolve(response.statusCode ?? 0);
      response.destroy();
    })
      .on("error", reject)
      .end(body);
  });
}
