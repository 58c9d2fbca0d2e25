/** Clients of a fetch handler whose requests name a tenant, by a token or by the header that `contextOf` reads. */
import { createConnectTransport } from "@connectrpc/connect-web";
import type { ContextOf, RunsApi } from "../../../src/run/api/runs-api.ts";
import { type Access, readBearerToken } from "../../../src/run/auth/grant.ts";
import { runClient } from "../../../src/server/rpc/runs/client.ts";

type Handler = (request: Request) => Promise<Response>;

export interface TenantClient {
  readonly runs: Required<RunsApi>;
  readonly fetch: (url: string | URL | Request, init?: RequestInit) => Promise<Response>;
  /** Sends a request such as `GET /runs`. */
  send(route: string, body?: object): Promise<{ status: number; body: Record<string, unknown> }>;
}

export const baseUrl = "http://localhost";

/** A token is its tenant's name. A request without one is the operator's. */
const access: Access = (headers) => {
  const tenant = headers.has("authorization") ? readBearerToken(headers) : undefined;
  return { subject: "test", actions: ["read", "run"], ...(tenant && { tenant }) };
};
const contextOf: ContextOf = (headers) => (headers.has("x-tenant") ? { tenant: headers.get("x-tenant")! } : {});

export const tenantServerOptions = { access, contextOf };

export function connectAs(handler: Handler, source: "token" | "contextOf", tenant: string): TenantClient {
  const fetch: TenantClient["fetch"] = (url, init) => {
    const request = new Request(url, init);
    if (source === "token") request.headers.set("authorization", `Bearer ${tenant}`);
    else request.headers.set("x-tenant", tenant);
    return handler(request);
  };
  return {
    fetch,
    runs: runClient(createConnectTransport({ baseUrl, fetch })),
    async send(route, body) {
      const [method, path] = route.split(" ") as [string, string];
      const headers = { "content-type": "application/json" };
      const response = await fetch(baseUrl + path, { method, headers, ...(body && { body: JSON.stringify(body) }) });
      return { status: response.status, body: JSON.parse((await response.text()) || "{}") };
    },
  };
}
