/**
 * Forwards calls about another residency zone's runs and threads to a gateway inside that zone. The forwarding
 * application stores nothing and receives only redacted responses.
 */
import { AgentmaticError } from "../../errors.ts";
import { type Call, forward, forwardStream, interceptCalls, targetIdOf } from "../../run/api/middleware.ts";
import type { RunsApi } from "../../run/api/runs-api.ts";
import { checkZoneName, zoneOf } from "../../run/ids.ts";

export interface Gateway {
  /** Shown in error messages. */
  readonly address: string;
  readonly runs: RunsApi;
}

export interface GatewayRouterOptions {
  /** Gateways keyed by zone name. */
  readonly gateways: ReadonlyMap<string, Gateway>;
  /** If true, nothing is forwarded. Callers get an error with the gateway's address instead. */
  readonly strict: boolean;
}

export class GatewayRouter {
  readonly #options: GatewayRouterOptions;

  /** Throws `InvalidArgument` if a zone name is invalid. */
  constructor(options: GatewayRouterOptions) {
    for (const zone of options.gateways.keys()) checkZoneName(`gateways.${zone}`, zone);
    this.#options = options;
  }

  /** Throws `ResidencyViolation` if the thread or run belongs to another zone. */
  checkLocal(id: string): void {
    const gateway = this.#gatewayOf(id);
    if (!gateway) return;
    const alternative = this.#options.strict ? "" : ", or to this application's `runs` API, which forwards it";
    throw wrongZoneError(id, `send the request to ${gateway.address}${alternative}`, gateway);
  }

  /**
   * Returns undefined for a local ID. An ID without a zone prefix is rejected, since it may be meant for another zone.
   */
  #gatewayOf(id: string): Gateway | undefined {
    const { gateways } = this.#options;
    if (zoneOf(id) !== "") return gateways.get(zoneOf(id));
    const others = [...gateways.keys()].map((zone) => `"${zone}::"`).join(", ");
    const what = id === "" ? "threadId: is required to select the zone" : `${id}: has no zone prefix`;
    const text = `${what}; start IDs with ${others} or with this application's zone`;
    throw new AgentmaticError("ResidencyViolation", text, { details: { zone: "" } });
  }

  /** Returns an API that routes each call to its zone's gateway, or to `local` if the zone has none. */
  route(local: RunsApi): Required<RunsApi> {
    const runsFor = (call: Call): RunsApi => {
      if (staysLocal(call)) return local;
      const id = targetIdOf(call) ?? "";
      const gateway = this.#gatewayOf(id);
      if (gateway && this.#options.strict) throw wrongZoneError(id, `send the request to ${gateway.address}`, gateway);
      return gateway?.runs ?? local;
    };
    return interceptCalls({
      unary: (call) => forward(runsFor(call), call),
      async *stream(call) {
        yield* forwardStream(runsFor(call), call);
      },
    });
  }
}

/** Stored data never leaves its zone, and a listing that names no ID covers only the local one. */
function staysLocal(call: Call): boolean {
  const { residency, tenancy } = call.operation;
  return residency === "service" || (tenancy !== "ids" && targetIdOf(call) === undefined);
}

function wrongZoneError(id: string, advice: string, { address }: Gateway): AgentmaticError {
  const text = `${id}: runs of zone "${zoneOf(id)}" cannot be handled outside that zone; ${advice}`;
  return new AgentmaticError("ResidencyViolation", text, { details: { zone: zoneOf(id), gateway: address } });
}
