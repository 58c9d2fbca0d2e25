/** Authenticates callers and restricts the runs they see by tenant, permissions and region. */

import type { Ids } from "../../../src/ports.ts";
import { readForwardedTenant } from "../../../src/run/api/confine-to-tenant.ts";
import type { RuledRuns, RunsApi } from "../../../src/run/api/runs-api.ts";
import { readCallingRule } from "../../../src/run/auth/calling-run.ts";
import type { Access, Action } from "../../../src/run/auth/grant.ts";
import { authenticate, isBackend, type Principal, restrictToPrincipal } from "../../../src/run/auth/principal.ts";
import type { FindStoredId } from "../../../src/run/auth/tenant-isolation.ts";
import { rethrowAsServiceError } from "../../../src/run/errors/transient-store-errors.ts";
import { filterRunsByRegion, type RuleLookup } from "../../../src/run/residency/cross-zone/filter-runs-by-region.ts";
import {
  redactedRuns,
  regionHeader,
  storeAccessSuffix,
  unknownRegion,
} from "../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { allowsReader, allowsRegion, intersectAllRules } from "../../../src/run/residency/rule.ts";
import type { ResidencyRule } from "../../../src/run/run-record.ts";
import type { Saver, StoreIdentity } from "../../../src/storage/checkpoint/saver.ts";
import { storedIdFinder } from "../../../src/storage/search/find-stored-id.ts";
import { isSameRegion } from "../../../src/util/region-names.ts";
import { restrictEncodedErrors } from "./restrict-encoded-errors.ts";

const maxRegionChars = 64;

export type RegionResolver = (declared: string | null, residency?: readonly string[]) => Promise<string | undefined>;

/** How a server identifies its callers. */
export interface PrincipalSources {
  /** Authenticates each request. Without it, anyone who can reach the server has full access. */
  readonly access?: Access | undefined;
  /** Maps a request's region header and its credentials' residency rule to `Principal.resolvedRegion`. */
  readonly resolveRegion?: RegionResolver;
  /** Set if the protocol confines an end user's credentials to their own threads. */
  readonly confinesUser?: boolean;
}

/** Builds a request's principal from its credentials and declared region. Throws `Unauthenticated`, `PermissionDenied`. */
export async function identifyPrincipal(
  { access, resolveRegion, confinesUser }: PrincipalSources,
  headers: Headers,
  needed: readonly Action[],
): Promise<Principal> {
  const granted = access && (await authenticate(access, headers, needed, confinesUser));
  // This only refuses a tenant that differs from the token's. The RPC handlers confine the call.
  readForwardedTenant(headers, granted?.tenant);
  const resolvedRegion = await resolveRegion?.(headers.get(regionHeader), granted?.residency);
  return { ...granted, resolvedRegion, callingRule: readCallingRule(headers) };
}

/** Restricts the run data visible to applications that declare a region other than the store's. */
export class RegionBoundary {
  /** Absent if the server cannot read the store itself. */
  readonly findStoredId: FindStoredId | undefined;
  readonly #saver: Pick<Saver, "identity" | "zones"> | undefined;
  readonly #rules: RuleLookup | undefined;
  #storeLocation: Pick<StoreIdentity, "region" | "zone"> | undefined;

  /** Without `rules`, such applications see only the run metadata that may leave a zone. */
  constructor(saver: Pick<Saver, "identity" | "zones"> | undefined, rules: RuleLookup | undefined) {
    this.#saver = saver;
    this.findStoredId = saver && "getRun" in saver ? storedIdFinder(saver as Saver) : undefined;
    this.#rules = rules && {
      ruleOf: (runId) => rules.ruleOf(runId).catch(rethrowAsServiceError),
      graphRule: async (...args) => await rules.graphRule?.(...args).catch(rethrowAsServiceError),
      threadRule: (threadId) => rules.threadRule(threadId).catch(rethrowAsServiceError),
      read: (given) => rules.read(given),
    };
  }

  /**
   * Returns the regions by which a caller's reads are filtered. A caller that is restricted to a residency rule is taken to
   * be inside it, whatever it declares, so it reads only data whose rule shares a region with its own.
   */
  resolveRegion: RegionResolver = async (declared, residency) => {
    const resolved = declared === null ? undefined : await this.#resolveDeclared(declared);
    if (residency === undefined || resolved === "" || !this.#rules) return resolved;
    const own = this.#rules.read({ regions: residency })!;
    const { region, zone } = await this.#locateStore();
    // Every rule in a store includes the store's region.
    if (!this.#saver?.zones && (region === "" || allowsRegion(own, region))) return resolved;
    if (resolved !== undefined) return allowsRegion(own, resolved) ? resolved : unknownRegion;
    const isOutsideZone =
      zone !== "" && !this.#saver?.zones && !allowsReader(this.#rules.read({ regions: [zone] })!, own.regions.join());
    return isOutsideZone ? "" : own.regions.join();
  };

  async #locateStore(): Promise<Pick<StoreIdentity, "region" | "zone">> {
    this.#storeLocation ??= (await this.#saver?.identity().catch(rethrowAsServiceError)) ?? { region: "", zone: "" };
    return this.#storeLocation;
  }

  /**
   * Maps a caller's declared region to the region by which runs are filtered. Returns undefined (no filter) if the
   * caller is in the store's region, which satisfies every stored run's rule, or if the store has neither region nor
   * zone and so accepts no runs with a rule. Returns "" (metadata only) for a zoned store, whose run state never leaves
   * the zone.
   */
  async #resolveDeclared(declared: string): Promise<string | undefined> {
    const region = declared.replace(storeAccessSuffix, "");
    const { region: storeRegion, zone } = await this.#locateStore();
    if (storeRegion !== "" && isSameRegion(region, storeRegion)) return undefined;
    const isZoned = !this.#saver || zone !== "" || this.#saver.zones !== undefined;
    if (storeRegion === "" && !isZoned) return undefined;
    return this.#rules && (!isZoned || region !== declared) ? region.slice(0, maxRegionChars) : "";
  }

  /** Returns the runs API restricted to what this caller may see and do. */
  restrictRuns(runs: RunsApi | RuledRuns, principal: Principal, ids: Ids): RunsApi {
    const residency = this.#ruleForWrites(principal);
    const filtered = this.#filterByRegion(runs, principal.resolvedRegion);
    const restricted = restrictToPrincipal(filtered, { ...principal, residency }, ids, this.findStoredId);
    return isBackend(principal) ? restricted : restrictEncodedErrors(restricted);
  }

  #ruleForWrites({ residency, callingRule }: Principal): Principal["residency"] {
    if (!residency || !callingRule) return residency ?? callingRule;
    const rules = [residency, callingRule].map((regions) => this.#rules?.read({ regions }) ?? { regions });
    return intersectAllRules(rules)!.regions;
  }

  #filterByRegion(runs: RunsApi | RuledRuns, resolvedRegion: string | undefined): RunsApi | RuledRuns {
    if (resolvedRegion === undefined) return runs;
    // This filter sits beneath the tenant wrapper, because rules are looked up by stored ID.
    const filter = (all: RunsApi) =>
      resolvedRegion === "" ? redactedRuns(all) : filterRunsByRegion(all, resolvedRegion, this.#rules!);
    return "under" in runs
      ? { ...filter(runs), under: (rule: ResidencyRule) => filter(runs.under(rule)) }
      : filter(runs);
  }
}
