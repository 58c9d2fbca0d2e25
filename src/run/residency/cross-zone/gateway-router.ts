/**
 * Forwards calls about another residency zone's runs and threads to a gateway inside that zone. The forwarding
 * application stores nothing and receives only redacted responses.
 */
import { AgentmaticError } from "../../../errors.ts";
import { type Call, forward, forwardStream, interceptCalls, targetIdOf } from "../../api/middleware.ts";
import type { RuledRuns, RunsApi } from "../../api/runs-api.ts";
import { checkZoneName, zoneOf } from "../../ids.ts";
import { type CallerContext, normalizeRunContext } from "../../request/normalize-run-context.ts";
import type { ResidencyRule } from "../../run-record.ts";
import { allowsRegion, expandRule, narrowRule } from "../rule.ts";
import { Zones } from "../zones.ts";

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
  /** Expands callers' rules. Default: the built-in zones. */
  readonly zones?: Zones | undefined;
}

export class GatewayRouter {
  readonly #options: GatewayRouterOptions;
  readonly #zones: Zones;

  /** Throws `InvalidArgument` if a zone name is invalid. */
  constructor(options: GatewayRouterOptions) {
    for (const zone of options.gateways.keys()) checkZoneName(`gateways.${zone}`, zone);
    this.#options = options;
    this.#zones = options.zones ?? new Zones();
  }

  /** Throws `ResidencyViolation` if the thread or run belongs to another zone. */
  checkLocal(id: string): void {
    const gateway = this.#gatewayOf(id);
    if (!gateway) return;
    const alternative = this.#options.strict ? "" : ", or to this application's `runs` API, which forwards it";
    throw wrongZoneError(id, `send the request to ${gateway.address}${alternative}`, gateway);
  }

  /**
   * Throws `ResidencyViolation`, naming the gateway, for a caller whose rule excludes this region but not that gateway's zone.
   *
   * @internal
   */
  checkCaller(names: readonly string[], region: string): void {
    const rule = expandRule(names, this.#zones);
    if (allowsRegion(rule, region)) return;
    for (const [zone, { address }] of this.#options.gateways) {
      if (!this.#reaches(rule, zone)) continue;
      const text = `This user's data must stay in zone "${zone}", and no state returns through a gateway. Send the request to the LangGraph API in that zone.`;
      throw new AgentmaticError("ResidencyViolation", text, { details: { zone, gateway: address } });
    }
  }

  #reaches(rule: ResidencyRule, zone: string): boolean {
    return this.#zones.regionsOf(zone).some((region) => allowsRegion(rule, region));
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
  route(local: RunsApi | RuledRuns): Required<RunsApi> {
    const under = "under" in local && { under: (rule: ResidencyRule) => this.#routeUnder(local.under(rule), rule) };
    return { ...this.#routeUnder(local, undefined), ...under };
  }

  #routeUnder(local: RunsApi, callerRule: ResidencyRule | undefined): Required<RunsApi> {
    const route = (call: Call): [RunsApi, Call] => {
      if (staysLocal(call)) return [local, call];
      const id = targetIdOf(call) ?? "";
      const gateway = this.#gatewayOf(id);
      if (!gateway) return [local, call];
      if (this.#options.strict) throw wrongZoneError(id, `send the request to ${gateway.address}`, gateway);
      return [gateway.runs, callerRule ? this.#withCallerRule(call, zoneOf(id), callerRule) : call];
    };
    return interceptCalls({
      unary: (call) => forward(...route(call)),
      async *stream(call) {
        yield* forwardStream(...route(call));
      },
    });
  }

  /** A gateway authenticates only this application, so the caller's own rule has to travel in the request. */
  #withCallerRule(call: Call, zone: string, callerRule: ResidencyRule): Call {
    const { operation, request } = call;
    const limit = expandRule(callerRule, this.#zones);
    // The regions of a zone that only its own processes define are unknown here. Its gateway checks the rule.
    if (this.#zones.zoneOf(zone) === zone && !this.#reaches(limit, zone)) {
      const text = `The caller's residency rule excludes zone "${zone}". Use an ID of an allowed zone.`;
      throw new AgentmaticError("ResidencyViolation", text, { details: { zone, reason: "caller-rule" } });
    }
    const bind = (given: CallerContext = {}) => {
      const context = normalizeRunContext(given);
      const requested = context.residency && expandRule(context.residency, this.#zones);
      return { ...context, residency: narrowRule(limit, requested, "the caller", "caller-rule")! };
    };
    switch (operation.content) {
      case "run":
      case "record":
        return { ...call, request: { ...request, context: bind(request.context) } };
      case "schedule":
        return { ...call, request: { ...request, run: { ...request.run!, context: bind(request.run?.context) } } };
      case "json":
      case "none":
        return call;
    }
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
