/** Judges a set-up from what `agentmatic doctor` has observed. */
import { classifyConnectionError } from "../../../src/cluster/coordinator/workers/explain-connection-errors.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { allowsRegion, expandRule, formatRegions } from "../../../src/run/residency/rule.ts";
import type { Zones } from "../../../src/run/residency/zones.ts";
import type { ResidencyRule } from "../../../src/run/run-record.ts";
import { isSameStore } from "../../../src/run/store/check-same-store.ts";
import { servesVersion } from "../../../src/run/versions/graph-version.ts";
import type { StoreRef, WorkerInfo } from "../../../src/run/worker-protocol-types.ts";
import { explainTlsError } from "../cluster/explain-tls-error.ts";

export interface Check {
  readonly area: "store" | "workers" | "credentials" | "versions" | "regions" | "clock" | "outbound";
  readonly status: "ok" | "warning" | "failed";
  readonly message: string;
}

export interface ReachedWorker {
  readonly address: string;
  readonly info: WorkerInfo;
}

export interface HostClock {
  readonly name: string;
  readonly clockSkewMs?: number | undefined;
}

export interface ObservedSetup {
  readonly store: StoreRef | undefined;
  readonly workers: readonly ReachedWorker[];
  /** The application's graphs, if known. */
  readonly graphs: WorkerInfo["graphs"];
  /** The residency rules of the application's definitions, by their names. */
  readonly appRules?: ReadonlyMap<string, ResidencyRule | undefined>;
  readonly packageVersion: string;
  /** The application's region, or "". */
  readonly region: string;
  readonly zones: Zones;
}

export function checkSetup(setup: ObservedSetup): Check[] {
  const { store, workers } = setup;
  const storeChecks = store ? checkStore(store, workers) : [];
  if (workers.length === 0) return [...storeChecks, ...checkRegions(setup)];
  return [
    ...storeChecks,
    ...workers.map(({ address, info }) =>
      ok("workers", `${address} serves ${info.graphs.map(({ name }) => name).join(", ")}`),
    ),
    ok("credentials", `accepted by ${workers.map(({ address }) => address).join(", ")}`),
    ...checkVersions(setup),
    ...checkRegions(setup),
  ];
}

export function connectionFailure(address: string, thrown: unknown): Check {
  const { error, hint } = classifyConnectionError(address, AgentmaticError.from(thrown, "Unavailable"));
  const tlsProblem = AgentmaticError.is(error, "Unavailable", "Internal") && explainTlsError(address, error);
  if (tlsProblem) return failed("workers", tlsProblem);
  const problem = `${address}: ${error.message.replace(/\.$/, "")}.`;
  if (error.code === "Unauthenticated" || error.code === "PermissionDenied")
    return failed(
      "credentials",
      `${problem} Check AGENTMATIC_TOKEN, or, for a worker without --tokens, the store and its keys.`,
    );
  return failed(error.code === "FailedPrecondition" ? "store" : "workers", `${problem} ${hint}`);
}

/** `hasClock` is true if the store is known to have a clock, so that the absence of skew means something. */
export function checkClocks(hosts: readonly HostClock[], hasClock: boolean): Check[] {
  const checks = hosts.flatMap(({ name, clockSkewMs }) => {
    if (!clockSkewMs) return [];
    const difference = `${(Math.abs(clockSkewMs) / 1_000).toFixed(1)} s ${clockSkewMs > 0 ? "ahead of" : "behind"}`;
    return [
      warning(
        "clock",
        `The clock of ${name} is ${difference} the store's, which decides due times. Check NTP on both.`,
      ),
    ];
  });
  return checks.length === 0 && hasClock
    ? [ok("clock", "no host reports a difference from the store's clock")]
    : checks;
}

function checkStore(store: StoreRef, workers: readonly ReachedWorker[]): Check[] {
  if (!store.shared) return [warning("store", "A memory store is not shared, so runs are lost with their worker.")];
  const mismatches = workers
    .filter(({ info }) => info.store.zone === store.zone && !isSameStore(store, info.store))
    .map(({ address, info }) => failed("store", `${address} uses another store: ${info.store.kind} ${info.store.id}`));
  return [ok("store", `${store.kind} ${store.id} is reachable and set up`), ...mismatches];
}

function checkVersions({ workers, graphs, packageVersion }: ObservedSetup): Check[] {
  const checks = workers
    .filter(({ info }) => info.packageVersion !== packageVersion)
    .map(({ address, info }) =>
      warning("versions", `${address} runs agentmatic ${info.packageVersion}, but this is ${packageVersion}`),
    );
  const served = workers.flatMap(({ info }) => info.graphs);
  for (const name of new Set([...graphs, ...served].map((graph) => graph.name))) {
    const versions = [...new Set(served.filter((graph) => graph.name === name).map(({ version }) => version))];
    const wanted = graphs.find((graph) => graph.name === name)?.version;
    const summary = `Workers serve ${versions.join(" and ") || "no version"} of "${name}"`;
    if (wanted !== undefined && !versions.some((version) => servesVersion(version, wanted)))
      checks.push(failed("versions", `${summary}, but the application has ${wanted}. Deploy the same code to both.`));
    else if (versions.length > 1)
      checks.push(warning("versions", `${summary}, which is normal only during a rollout.`));
  }
  return checks.length > 0 ? checks : [ok("versions", `agentmatic ${packageVersion}, with one version of each graph`)];
}

function checkRegions(setup: ObservedSetup): Check[] {
  const { workers, zones } = setup;
  const store = setup.store ?? workers[0]?.info.store;
  const parts = [
    { name: "this application", region: setup.region, setting: "AGENTMATIC_REGION" },
    ...(store ? [{ name: "the store", region: store.region, setting: '"agentmatic residency set-region"' }] : []),
    ...workers.map(({ address, info }) => ({ name: address, region: info.region, setting: "--region" })),
  ];
  const ruleChecks = store ? checkGraphRules(setup, store) : [];
  if (parts.every(({ region }) => region === ""))
    return ruleChecks.length > 0 ? ruleChecks : [ok("regions", "none are set; only residency rules need them")];
  const storeZone = store && zones.zoneOf(store.region);
  const partChecks = parts.map(({ name, region, setting }) => {
    if (region === "")
      return warning("regions", `${name} has no region, so every rule excludes it. Set one with ${setting}.`);
    const zone = zones.zoneOf(region);
    if (zone === undefined) return warning("regions", `${name}: ${zones.explainUnknown(region)}`);
    const location = `${name} is in ${region} (zone ${zone})`;
    return storeZone === undefined || zone === storeZone
      ? ok("regions", location)
      : warning("regions", `${location}, but the store is in zone ${storeZone}`);
  });
  return [...partChecks, ...ruleChecks];
}

/** A graph that declares a residency rule needs the store and one of its workers inside that rule. */
function checkGraphRules({ workers, appRules = new Map(), zones }: ObservedSetup, store: StoreRef): Check[] {
  const served = workers.flatMap(({ info }) => info.graphs).filter(({ residency }) => residency);
  const rules = new Map([...appRules, ...served.map(({ name, residency }) => [name, residency] as const)]);
  return [...rules].flatMap(([name, residency]) => {
    if (!residency) return [];
    const rule = expandRule(residency, zones);
    const requirement = `"${name}" must stay in ${formatRegions(residency.regions)}`;
    if (!allowsRegion(rule, store.region))
      return [failed("regions", `${requirement}, but the store is outside those regions.`)];
    if (!served.some((graph) => graph.name === name)) return [];
    const hasWorker = workers.some(
      ({ info }) => allowsRegion(rule, info.region) && info.graphs.some((graph) => graph.name === name),
    );
    return hasWorker ? [] : [failed("regions", `${requirement}, but none of its workers is there.`)];
  });
}

export function ok(area: Check["area"], message: string): Check {
  return { area, status: "ok", message };
}

export function warning(area: Check["area"], message: string): Check {
  return { area, status: "warning", message };
}

export function failed(area: Check["area"], message: string): Check {
  return { area, status: "failed", message };
}
