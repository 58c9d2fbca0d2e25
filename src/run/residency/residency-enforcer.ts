/** Resolves a run's effective residency rule, and enforces it when the run is admitted, claimed or read. */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { ScheduleView } from "../api/runs-api.ts";
import { zoneOf } from "../ids.ts";
import type { ResidencyRule, RunSpec } from "../run-record.ts";
import type { DocumentStore } from "../store/document-store-interface.ts";
import type { Metrics } from "../telemetry/metrics/metrics-interface.ts";
import {
  defaultEntry,
  eachCatalogEntry,
  type GraphCatalog,
  indexOfVersion,
  readCatalog,
} from "../versions/graph-version-catalog.ts";
import type { GraphRef } from "../worker-protocol-types.ts";
import { AuditWriter, type AuditWriterStore } from "./audit/audit-writer.ts";
import type { RegionChecker } from "./enforcement-points.ts";
import { InputReaders } from "./input-readers.ts";
import { allowsRegion, expandRule, intersectAllRules, intersectRules, narrowRule } from "./rule.ts";
import { StoreLocator } from "./store-locator.ts";
import { ThreadRuleStore } from "./thread-rule-store.ts";
import type { Zones } from "./zones.ts";

export interface ResidencyEnforcerOptions {
  readonly store: { readonly zones?: ReadonlyMap<string, DocumentStore> } & AuditWriterStore & DocumentStore;
  readonly ports: Pick<Ports, "clock" | "ids" | "logger" | "timers">;
  readonly metrics: Metrics;
  readonly zones: Zones;
  readonly regionChecker: RegionChecker;
  /** This process's region, or "" if unknown. It is checked because the process holds the run's input and result. */
  readonly region: string;
  /** A rule for everything that this process admits. */
  readonly defaultRule?: ResidencyRule | undefined;
  /** Whether a connected worker has reported the graph, and so its rule. */
  readonly isGraphServed?: (name: string) => boolean;
  /** How error messages refer to this process, for example "this application". */
  readonly processLabel: string;
}

export class ResidencyEnforcer {
  /** Writes the audit records of runs that have a residency rule. */
  readonly auditWriter: AuditWriter;
  readonly #options: ResidencyEnforcerOptions;
  readonly #rules: ThreadRuleStore;
  readonly #stores: StoreLocator;
  /** The graphs whose code this process has loaded, with their rules. */
  readonly #localGraphs: Map<string, ResidencyRule | undefined> = new Map();

  constructor(options: ResidencyEnforcerOptions) {
    this.#options = options;
    this.#rules = new ThreadRuleStore(options.store, options.ports.ids, options.zones);
    this.#stores = new StoreLocator(options.store);
    this.auditWriter = new AuditWriter({ ...options, stores: this.#stores });
  }

  /** Returns an enforcer with the same rules that reads and writes another store. */
  withStore(store: ResidencyEnforcerOptions["store"]): ResidencyEnforcer {
    const copy = new ResidencyEnforcer({ ...this.#options, store });
    for (const [name, rule] of this.#localGraphs) copy.#localGraphs.set(name, rule);
    return copy;
  }

  get region(): string {
    return this.#options.region;
  }

  get zones(): Zones {
    return this.#options.zones;
  }

  /** Registers a graph that this process has loaded, so that its rule applies before any worker has reported it. */
  declareGraph({ name, residency }: Pick<GraphRef, "name" | "residency">): void {
    this.#localGraphs.set(name, residency);
  }

  hasGraph(name: string): boolean {
    return this.#localGraphs.has(name);
  }

  /** Returns the rules that this process itself sets for a graph's runs. */
  localRules(graph: string): readonly ResidencyRule[] {
    return [this.#options.defaultRule, this.#localGraphs.get(graph)].filter((rule) => rule !== undefined);
  }

  /** Intersects a caller's rule with the default rule. Throws `ResidencyViolation` if they share no region. */
  withDefaultRule(rule: ResidencyRule | undefined): ResidencyRule | undefined {
    const { defaultRule, zones } = this.#options;
    if (!rule || !defaultRule) return rule ?? defaultRule;
    return intersectAllRules([rule, defaultRule].map((each) => expandRule(each, zones)));
  }

  /**
   * Guards input that has no known rule. Its graph may turn out to have one, so until a worker, the catalog or this process
   * knows the graph, the input is not stored where that rule could forbid it.
   *
   * @param isNewVersion Set if no worker has reported the requested version, which may be the first one with a rule.
   * @throws `Unavailable`, since the graph's first worker may be starting.
   */
  async checkGraphIsKnown(id: string, graph: string, isNewVersion = false): Promise<void> {
    const { region: storeRegion } = await this.#stores.locate(id);
    if (storeRegion === "" || this.hasGraph(graph)) return;
    const isKnown = this.#options.isGraphServed?.(graph) || (await this.#readCatalog(id, graph)).length > 0;
    if ((isKnown && !isNewVersion) || (await this.#mayHoldUnknownInput(id, storeRegion))) return;
    const text = `graph: the residency rule of "${graph}" is not known yet, so its input cannot be stored in ${storeRegion}. Start one of its workers, register the graph or give the run a residency rule, then retry.`;
    throw new AgentmaticError("Unavailable", text, { retryAfterMs: 1_000, details: { reason: "graph-rule-unknown" } });
  }

  /**
   * False for a store in any zone but the EU, and for input that would leave the EU. Otherwise deployments without any rule can
   * submit before their workers start, and so can a process in the EU.
   */
  async #mayHoldUnknownInput(id: string, storeRegion: string): Promise<boolean> {
    const { zones, region } = this.#options;
    const [from, to] = [region, storeRegion].map((name) => zones.zoneOf(name));
    if (to === "eu" && (from === "eu" || region === "")) return true;
    if (to !== "eu" && (to !== undefined || from === "eu")) return false;
    return !(await this.#hasGraphWithRule(id));
  }

  /** Logs a warning if the region of this process or its store is in no zone, which is usually a typo. */
  warnAboutUnknownRegions(storeRegion: string): void {
    const { zones, region, processLabel, ports } = this.#options;
    for (const [subject, name] of Object.entries({ [processLabel]: region, "the store": storeRegion })) {
      const hint = zones.explainUnknown(name);
      if (hint) ports.logger.log("warn", `The region of ${subject} is in no residency zone`, { region: name, hint });
    }
  }

  /** Returns false if no rule can apply: the run has none, and a store without a region holds no thread rules. */
  mayHaveRule(spec: Pick<RunSpec, "threadId" | "residency">): boolean {
    return this.#stores.cached(spec.threadId)?.region !== "" || spec.residency !== undefined;
  }

  /**
   * Returns the spec with its effective rule, and permanently narrows the thread's rule to match.
   *
   * @param within Rules that always apply, such as the caller's own.
   * @param accept May throw to reject the run before the thread's rule changes.
   * @throws `ResidencyViolation` if this process or the store is outside the rule, or if it would widen the thread's
   * rule.
   */
  async bind(
    spec: RunSpec,
    within: readonly ResidencyRule[] = [],
    accept?: (spec: RunSpec) => unknown,
  ): Promise<RunSpec> {
    const { regionChecker, zones, region, processLabel } = this.#options;
    const { region: storeRegion } = await this.#stores.locate(spec.threadId);
    if (!this.mayHaveRule(spec) && within.length === 0) return spec;
    const limit = intersectAllRules(within.map((rule) => expandRule(rule, zones)));
    const requested =
      spec.residency && narrowRule(limit, expandRule(spec.residency, zones), "the caller", "caller-rule");
    const check = (rule: ResidencyRule | undefined) => {
      regionChecker.check("admission", rule, processLabel, region);
      regionChecker.check("admission", rule, "the store", storeRegion);
    };
    // The requested rule is checked first, because reading the thread's rule reveals the thread ID to the store.
    const initial = requested ?? limit;
    check(initial);
    if (initial) await accept?.({ ...spec, residency: initial });
    const rule = await this.#narrowThreadRule(spec, requested, limit);
    check(rule);
    return rule ? { ...spec, residency: rule } : spec;
  }

  /** Returns the check that a bound run must pass before it is queued behind another. */
  queueCheckFor({ threadId, residency }: RunSpec): (() => Promise<void>) | undefined {
    const { store, ports } = this.#options;
    return residency ? () => new InputReaders(store, threadId, ports).check() : undefined;
  }

  /**
   * Checks and returns the thread's current rule, which also covers runs admitted before it was set. Call this before
   * claiming, because a claim returns the run's input.
   *
   * @param graphRule The rule that the graph declares. The thread is narrowed to it, even if admission did not know it.
   * @throws `ResidencyViolation` if this process or the store is outside the rule.
   */
  async checkThread(threadId: string, graphRule?: ResidencyRule): Promise<ResidencyRule | undefined> {
    const { region: storeRegion } = await this.#stores.locate(threadId);
    const declared = graphRule && expandRule(graphRule, this.#options.zones);
    this.#check(declared, storeRegion);
    const rule = storeRegion === "" ? undefined : await this.#rules.narrow(threadId, undefined, declared);
    this.#check(rule, storeRegion);
    return rule;
  }

  /**
   * Narrows the thread's rule to that of a run that is about to write to it. Admission has done so, but a failover can lose that
   * write and keep the run (P32). Later runs would then be free to take the thread's state anywhere.
   */
  async restoreThreadRule({ threadId, residency }: RunSpec, threadRule: ResidencyRule | undefined): Promise<void> {
    if (!residency || threadRule?.regions.every((region) => allowsRegion(residency, region))) return;
    if ((await this.#stores.locate(threadId)).region !== "") await this.#rules.narrow(threadId, undefined, residency);
  }

  /**
   * Checks a claimed run against its own rule and the graph's. Returns their intersection with the thread's rule, which
   * limits the run's outbound calls. Throws `ResidencyViolation`.
   */
  checkClaim(spec: RunSpec, graphRule?: ResidencyRule, threadRule?: ResidencyRule): ResidencyRule | undefined {
    const { threadId, residency } = spec;
    const declared = graphRule && expandRule(graphRule, this.#options.zones);
    for (const rule of [residency, declared]) this.#check(rule, this.#stores.cached(threadId)?.region ?? "");
    return intersectRules(intersectRules(residency, declared), threadRule);
  }

  /** A schedule holds its runs' input. Throws `ResidencyViolation` if the store is outside their rule or their graph's. */
  async checkSchedule({ scheduleId, run }: ScheduleView): Promise<void> {
    const { region } = await this.#stores.locate(scheduleId);
    if (!run.context?.residency) await this.checkGraphIsKnown(scheduleId, run.graph);
    for (const rule of [
      this.read(run.context?.residency),
      await this.#readGraphRule(scheduleId, run.graph, run.version),
    ])
      this.#options.regionChecker.check("admission", rule, "the store", region);
  }

  /** Throws `ResidencyViolation` unless the rule allows this process to read a run's events and result. */
  checkReader(rule: ResidencyRule | undefined): void {
    const { regionChecker, region, processLabel } = this.#options;
    regionChecker.check("claim", rule, processLabel, region);
  }

  /**
   * Like `checkReader`, for both the run's rule and its thread's current rule. Skips reading the latter if this process
   * is in the store's region, which every thread rule includes.
   */
  async checkRunReader({ threadId, residency }: Pick<RunSpec, "threadId" | "residency">): Promise<void> {
    this.checkReader(residency);
    const { region: storeRegion } = await this.#stores.locate(threadId);
    if (storeRegion !== "" && storeRegion !== this.#options.region) this.checkReader(await this.#rules.get(threadId));
  }

  /** Returns whether `checkRunReader` would pass, without counting a violation. */
  async mayReadRun({ threadId, residency }: Pick<RunSpec, "threadId" | "residency">): Promise<boolean> {
    if (!this.isInside(residency)) return false;
    return !this.canBeExcluded(threadId) || this.isInside(await this.threadRule(threadId));
  }

  /** False if no rule of this thread can ever exclude this process: the store keeps no rules, or is in the same region. */
  canBeExcluded(threadId: string): boolean {
    const storeRegion = this.#stores.cached(threadId)?.region;
    return storeRegion !== "" && storeRegion !== this.#options.region;
  }

  /** Like `canBeExcluded`, but also false in another region of the store's zone. */
  isOutsideStoreZone(threadId: string): boolean {
    if (!this.canBeExcluded(threadId)) return false;
    const { zones, region } = this.#options;
    const zone = zones.zoneOf(region);
    return zone === undefined || zone !== zones.zoneOf(this.#stores.cached(threadId)?.region ?? "");
  }

  /** Expands the zone names in a rule to regions. */
  read(requested: ResidencyRule | undefined): ResidencyRule | undefined {
    return requested && expandRule(requested, this.#options.zones);
  }

  isInside(rule: ResidencyRule | undefined): boolean {
    return !rule || allowsRegion(rule, this.#options.region);
  }

  /** Returns the intersection of the run's rule and its thread's current rule. Throws `NotFound`. */
  async ruleOf(runId: string): Promise<ResidencyRule | undefined> {
    const record = await this.#options.store.getRun(runId, { omitInput: true });
    if (!record)
      throw new AgentmaticError(
        "NotFound",
        `Run ${runId} was not found. Check the ID; its thread may have been deleted.`,
      );
    const { threadId, residency, graph } = record.spec;
    // If admission did not know the graph's rule, only the first claim binds the thread to it.
    const isUnbound = !residency && record.state.claimSeq === null;
    return intersectRules(
      isUnbound ? await this.graphRule(threadId, graph.name, graph.version) : residency,
      await this.threadRule(threadId),
    );
  }

  /** Returns the region of the store that holds `id`, or "" if it has none. */
  async storeRegion(id: string): Promise<string> {
    return (await this.#stores.locate(id)).region;
  }

  async threadRule(threadId: string): Promise<ResidencyRule | undefined> {
    const { region } = await this.#stores.locate(threadId);
    return region === "" ? undefined : await this.#rules.get(threadId);
  }

  /**
   * Returns the rule that a graph declares, as its workers recorded it in the store that holds `id`.
   *
   * @param version Default: the version that was deployed last.
   */
  async graphRule(id: string, graph: string, version?: string): Promise<ResidencyRule | undefined> {
    if ((await this.#stores.locate(id)).region === "") return undefined;
    return await this.#readGraphRule(id, graph, version);
  }

  async #readGraphRule(id: string, graph: string, version?: string): Promise<ResidencyRule | undefined> {
    const catalog = await this.#readCatalog(id, graph);
    const requested = version === undefined ? undefined : catalog[indexOfVersion(catalog, version)];
    const recorded = (requested ?? defaultEntry(catalog))?.residency;
    return intersectRules(this.read(recorded), this.read(this.#localGraphs.get(graph)));
  }

  async #hasGraphWithRule(id: string): Promise<boolean> {
    const { store } = this.#options;
    for await (const { residency } of eachCatalogEntry(store.zones?.get(zoneOf(id)) ?? store))
      if (residency) return true;
    return [...this.#localGraphs.values()].some(Boolean);
  }

  #readCatalog(id: string, graph: string): Promise<GraphCatalog> {
    const { store } = this.#options;
    return readCatalog(store.zones?.get(zoneOf(id)) ?? store, graph);
  }

  #check(rule: ResidencyRule | undefined, storeRegion: string): void {
    this.checkReader(rule);
    this.#options.regionChecker.check("claim", rule, "the store", storeRegion);
  }

  /**
   * Resolves a rule for future runs, such as a schedule's. Throws `ResidencyViolation` if it is wider than `within`.
   */
  resolveRule(requested: ResidencyRule | undefined, within: ResidencyRule): ResidencyRule {
    const { zones } = this.#options;
    const limit = expandRule(within, zones);
    return requested ? narrowRule(limit, expandRule(requested, zones), "the caller", "caller-rule")! : limit;
  }

  async #narrowThreadRule(
    { runId, threadId }: RunSpec,
    requested: ResidencyRule | undefined,
    limit: ResidencyRule | undefined,
  ): Promise<ResidencyRule | undefined> {
    try {
      return await this.#rules.narrow(threadId, requested, limit);
    } catch (thrown) {
      // A resubmitted run keeps its original rule, even if the thread has been narrowed since.
      const known = await this.#options.store.getRun(runId);
      if (known?.spec.threadId === threadId) return known.spec.residency;
      throw thrown;
    }
  }
}
