/** Checks the calls of a remote client, and tells the service to which tenant a server has confined each of them. */

import type { Transport } from "@connectrpc/connect";
import { checkOptionNames } from "../../../run/api/check-option-names.ts";
import { forwardedTenantHeader } from "../../../run/api/confine-to-tenant.ts";
import { type Call, forward, forwardStream, interceptCalls } from "../../../run/api/middleware.ts";
import type { RunsApi } from "../../../run/api/runs-api.ts";
import { checkTenant } from "../../../run/owner.ts";

/** @param clientFor Returns a client that sends `withForwardedTenant(transport, tenant)`, or the plain one for no tenant. */
export function withCheckedCalls(clientFor: (tenant: string | undefined) => Required<RunsApi>): Required<RunsApi> {
  // Conversion to protobuf would drop a misplaced option.
  const route = (call: Call) => [clientFor(call.request.confinedTo), checkOptionNames(call)] as const;
  return interceptCalls({
    unary: (call) => forward(...route(call)),
    async *stream(call) {
      yield* forwardStream(...route(call));
    },
  });
}

export function withForwardedTenant(transport: Transport, tenant: string): Transport {
  checkTenant("tenant", tenant);
  const addTenant = (given: HeadersInit | undefined) => {
    const headers = new Headers(given);
    headers.set(forwardedTenantHeader, tenant);
    return headers;
  };
  return {
    unary: (method, signal, timeoutMs, headers, ...rest) =>
      transport.unary(method, signal, timeoutMs, addTenant(headers), ...rest),
    stream: (method, signal, timeoutMs, headers, ...rest) =>
      transport.stream(method, signal, timeoutMs, addTenant(headers), ...rest),
  };
}
