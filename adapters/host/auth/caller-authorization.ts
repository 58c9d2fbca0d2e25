/** Authenticates callers and restricts the runs they see by tenant, permissions and region. */

import { scopeRunsToCaller } from "../../../src/auth/caller-scope.ts";
import { type Access, type Action, checkGrant, type Grant, isReadOnly } from "../../../src/auth/grant.ts";
import { readOnlyRuns } from "../../../src/auth/read-only-runs.ts";
import type { Reauthorize } from "../../../src/auth/watch-credential-revocation.ts";
import { writeOnlyRuns } from "../../../src/auth/write-only-runs.ts";
import type { Saver, StoreIdentity } from "../../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Ids } from "../../../src/ports.ts";
import { filterRunsByRegion, type RuleLookup } from "../../../src/residency/cross-zone/filter-runs-by-region.ts";
import { redactedRuns, storeAccessSuffix } from "../../../src/residency/cross-zone/redacted-runs-api.ts";
import type { RuledRuns, RunsApi } from "../../../src/run/api/runs-api.ts";
import { rethrowAsServiceError } from "../../../src/run/errors/transient-store-errors.ts";
import type { ResidencyRule } from "../../../src/run/run-record.ts";
import { isSameRegion } from "../../../src/util/region-names.ts";

const maxRegionChars = 64;

export interface Caller {
  readonly tenant?: string | undefined;
  /** The zones or regions to which the caller's runs are restricted. */
  readonly residency?: Grant["residency"] | undefined;
  /** The caller's region, as returned by `RegionBoundary.resolveRegion`. */
  readonly resolvedRegion?: string | undefined;
  /** May read runs, but not start or control them. */
  readonly readOnly?: boolean;
  /** May start and control runs, but not read them. */
  readonly writeOnly?: boolean;
  /** Rechecks the current request's credentials. Absent if the port has no authentication. */
  readonly reauthorize?: Reauthorize;
}

/** Authenticates a request and checks that it has the needed permissions. Throws `Unauthenticated`, `PermissionDenied`. */
export async function authenticateCaller(access: Access, headers: Headers, needed: readonly Action[]): Promise<Caller> {
  const caller = await authorize(access, headers, needed);
  const reauthorize = async () => {
    if (restrictionsKey(await authorize(access, headers, needed)) === restrictionsKey(caller)) return;
    throw new AgentmaticError(
      "PermissionDenied",
      "The caller's tenant, residency or permissions have changed. Reconnect to continue.",
    );
  };
  return { ...caller, reauthorize };
}

/** Equal for callers who get the same view of the runs. */
export function restrictionsKey({ tenant, residency, resolvedRegion, readOnly, writeOnly }: Caller): string {
  return JSON.stringify([tenant, residency, resolvedRegion, readOnly, writeOnly]);
}

async function authorize(access: Access, headers: Headers, needed: readonly Action[]): Promise<Caller> {
  const grant = await access(headers);
  // A custom `Access` function may return nothing for an unknown caller.
  if (!grant) throw unauthenticatedError();
  checkGrant(grant, needed);
  const { tenant, residency, actions } = grant;
  return {
    tenant,
    residency,
    readOnly: isReadOnly(needed) && !actions.includes("run"),
    writeOnly: needed.includes("run") && !actions.includes("read"),
  };
}

export function unauthenticatedError(): AgentmaticError {
  return new AgentmaticError("Unauthenticated", "Authentication failed: the request has no valid credentials.");
}

/** Restricts the run data visible to applications that declare a region other than the store's. */
export class RegionBoundary {
  readonly #saver: Pick<Saver, "identity" | "zones"> | undefined;
  readonly #rules: RuleLookup | undefined;
  #storeLocation: Pick<StoreIdentity, "region" | "zone"> | undefined;

  /** Without `rules`, such applications see only the run metadata that may leave a zone. */
  constructor(saver: Pick<Saver, "identity" | "zones"> | undefined, rules: RuleLookup | undefined) {
    this.#saver = saver;
    this.#rules = rules && {
      ruleOf: (runId) => rules.ruleOf(runId).catch(rethrowAsServiceError),
      graphRule: async (...args) => await rules.graphRule?.(...args).catch(rethrowAsServiceError),
      threadRule: (threadId) => rules.threadRule(threadId).catch(rethrowAsServiceError),
      read: (given) => rules.read(given),
    };
  }

  /**
   * Maps a caller's declared region to the region by which runs are filtered. Returns undefined (no filter) if the
   * caller is in the store's region, which satisfies every stored run's rule, or if the store has neither region nor
   * zone and so accepts no runs with a rule. Returns "" (metadata only) for a zoned store, whose run state never leaves
   * the zone.
   */
  resolveRegion = async (declared: string): Promise<string | undefined> => {
    const region = declared.replace(storeAccessSuffix, "");
    this.#storeLocation ??= (await this.#saver?.identity().catch(rethrowAsServiceError)) ?? { region: "", zone: "" };
    const { region: storeRegion, zone } = this.#storeLocation;
    if (storeRegion !== "" && isSameRegion(region, storeRegion)) return undefined;
    const isZoned = !this.#saver || zone !== "" || this.#saver.zones !== undefined;
    if (storeRegion === "" && !isZoned) return undefined;
    return this.#rules && (!isZoned || region !== declared) ? region.slice(0, maxRegionChars) : "";
  };

  /** Returns the runs API restricted to what this caller may see and do. */
  restrictRuns(
    runs: RunsApi | RuledRuns,
    { resolvedRegion, readOnly, writeOnly, ...caller }: Caller,
    ids: Ids,
  ): RunsApi {
    const scoped = scopeRunsToCaller(this.#filterByRegion(runs, resolvedRegion), caller, ids);
    if (writeOnly) return writeOnlyRuns(scoped);
    return readOnly ? readOnlyRuns(scoped) : scoped;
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
