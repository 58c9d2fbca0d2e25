import { installOutboundGuardIn } from "../../src/run/globals/outbound/outbound-guard.ts";
import { readDefaultRule } from "../../src/run/residency/environment-settings.ts";
import { correctDeclaredRegion } from "../../src/run/residency/platform-location.ts";
import type { ZoneTable } from "../../src/run/residency/zones.ts";
import type { ResidencyRule } from "../../src/run/run-record.ts";
import { auditKeyFrom } from "../host/config/audit-key.ts";
import { environment } from "../host/config/environment.ts";
import { zonesFrom } from "../host/config/residency-zones.ts";
import { type ClusterOptions, checkClusterOptions } from "./cluster-options.ts";
import { warnAboutServerlessPlatform } from "./warn-about-serverless-platform.ts";

/** A cluster's options, with the defaults that come from the environment. */
export interface ResolvedClusterOptions {
  readonly options: ClusterOptions;
  readonly region: string;
  readonly zones: ZoneTable;
  readonly defaultRule: ResidencyRule | undefined;
}

/**
 * Checks the options and the environment, and installs the outbound guard. With `isIsolated`, the region and the rule come only from
 * the options. Throws `InvalidArgument`.
 */
export function resolveClusterOptions(
  options: ClusterOptions,
  { isIsolated = false }: { readonly isIsolated?: boolean } = {},
): ResolvedClusterOptions {
  checkClusterOptions(options);
  if (options.topology !== "p2p") warnAboutServerlessPlatform();
  const declaredRegion = options.region ?? (isIsolated ? "" : (environment().AGENTMATIC_REGION ?? ""));
  const region = correctDeclaredRegion(declaredRegion.trim(), options.zones);
  const zones = options.zones ?? zonesFrom(environment());
  const defaultRule = isIsolated && options.residency === undefined ? undefined : readDefaultRule(options.residency);
  installOutboundGuardIn(region);
  auditKeyFrom(environment());
  return { options, region, zones, defaultRule };
}
