/** The host table and the guard's mode. They are process-wide, like the `fetch` that they govern. */

import { checkNames } from "../../../errors.ts";
import { readEnvironmentVariable } from "../../../util/optional-runtime-apis.ts";
import { checkOneOf } from "../../request/field-validators.ts";
import { HostRegions, type HostRegionTable } from "./host-regions.ts";
import { isWorkerWithRule } from "./pinned-rule.ts";

/** Options for `configureOutbound`. */
export interface OutboundOptions {
  /** Maps `host`, `host:port` or `*.domain` to a region or a zone, or to an approved transfer such as `us:transfer`. Default: `AGENTMATIC_HOST_REGIONS`. */
  readonly hosts?: HostRegionTable | undefined;
  /**
   * What happens to a run's request to a host that is undeclared or outside its residency rule: `enforce` fails it, and
   * `report` sends it and records a problem for the audit. `pinned` also refuses every other connection of this process
   * that would leave `AGENTMATIC_RESIDENCY`, or else the zone of `AGENTMATIC_REGION`. Default:
   * `AGENTMATIC_OUTBOUND_GUARD`, or else `pinned` on a worker with `AGENTMATIC_RESIDENCY`, and `enforce` elsewhere.
   */
  readonly guard?: "pinned" | "enforce" | "report" | "off" | undefined;
}

export interface OutboundSettings {
  readonly hosts: HostRegions;
  readonly guard: GuardMode;
}

interface GivenSettings {
  readonly hosts: HostRegions;
  readonly guard: GuardMode | undefined;
}

export type GuardMode = NonNullable<OutboundOptions["guard"]>;

/** From the weakest to the strictest. */
export const guardModes: readonly GuardMode[] = ["off", "report", "enforce", "pinned"];

const hostsVariable = "AGENTMATIC_HOST_REGIONS";
const guardVariable = "AGENTMATIC_OUTBOUND_GUARD";

// Stored on globalThis so that all copies of this package in a process share the settings.
const key = Symbol.for("agentmatic.outbound");
const globals = globalThis as { [key]?: GivenSettings | undefined };

/** Env files may be loaded after the first read, so the parsed settings are kept together with their source. */
let fromEnvironment: { readonly source: string; readonly settings: GivenSettings } | undefined;

/** Throws `InvalidArgument` for an invalid environment variable. */
export function outboundSettings(): OutboundSettings {
  const { hosts, guard = isWorkerWithRule() ? "pinned" : "enforce" } = givenSettings();
  return { hosts, guard };
}

/** Whether the application or its operator has chosen the guard's mode. */
export function isGuardChosen(): boolean {
  return givenSettings().guard !== undefined;
}

function givenSettings(): GivenSettings {
  if (globals[key]) return globals[key];
  const source = [guardVariable, hostsVariable].map(readEnvironmentVariable).join();
  if (fromEnvironment?.source !== source) fromEnvironment = { source, settings: parseOutboundOptions({}) };
  return fromEnvironment.settings;
}

/** Whether the guard refuses a run's requests, so that a client whose host is unknown may be called. */
export function isGuardEnforced(): boolean {
  const { guard } = outboundSettings();
  return guard === "enforce" || guard === "pinned";
}

/**
 * Whether a client may send to the URL although a rule excludes its region. Only the guard records a transfer, so without it there
 * is none.
 */
export function mayTransferTo(url: URL | undefined): boolean {
  const { hosts, guard } = outboundSettings();
  return url !== undefined && guard !== "off" && hosts.isApprovedTransfer(url);
}

/** Replaces the settings until the result is disposed. */
export function overrideOutboundSettings(options: OutboundOptions): Disposable {
  const previous = globals[key];
  globals[key] = parseOutboundOptions(options);
  return {
    [Symbol.dispose]() {
      globals[key] = previous;
    },
  };
}

/** Shows the entry that would declare a host, for error messages. */
export function describeHostDeclaration({ host }: URL): string {
  return `add ${host}=REGION to ${hostsVariable}`;
}

function parseOutboundOptions(options: OutboundOptions): GivenSettings {
  checkNames("", options, { hosts: true, guard: true });
  const { hosts = readEnvironmentVariable(hostsVariable) ?? "", guard = readEnvironmentVariable(guardVariable) } =
    options;
  checkOneOf(options.guard === undefined ? guardVariable : "guard", guard, guardModes);
  return {
    hosts: new HostRegions(hosts, options.hosts === undefined ? hostsVariable : "hosts"),
    guard: guard as GuardMode | undefined,
  };
}
