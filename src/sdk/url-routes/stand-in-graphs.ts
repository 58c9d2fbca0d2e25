import type { Plan } from "../../engine/graph/execution-plan.ts";
import type { Ports } from "../../ports.ts";
import { checkNoIdentity } from "../../run/api/reject-identity-keys.ts";
import type { RunnerWithApi } from "../../run/api/runs-api.ts";
import { checkEndUserGraph } from "../../run/auth/check-end-user-graph.ts";
import { zoneOf } from "../../run/ids.ts";
import type { RunSettings } from "../../run/request/run-settings.ts";
import type { Zones } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { BoundRequest, Runner } from "../../run/runner-interface.ts";
import { checkNeedsNoCode } from "../../run/versions/check-needs-no-code.ts";
import { servesVersion } from "../../run/versions/graph-version.ts";
import { type CatalogEntry, defaultEntry, readCatalog } from "../../run/versions/graph-version-catalog.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { createLruCache, type LruCache } from "../../util/create-lru-cache.ts";
import { overrideMethods } from "../../util/override-methods.ts";
import { emptyIfNotSetUp } from "../agent/connect-agent.ts";
import { DeployFollowingGraph } from "../agent/deploy-following-graph.ts";
import type { ClusterBinding } from "../state-graph/binding-types.ts";
import { CompiledGraph } from "../state-graph/compiled-graph.ts";
import { toEndUserPlan } from "./end-user-view.ts";
import { buildStandInPlan } from "./stand-in-plan.ts";

/** The coordinator that executes the calls of URL clients. */
export interface GraphHost {
  readonly runner: Runner;
  readonly saver: Saver;
  readonly ports: Ports;
  readonly region: string;
  readonly zones: Zones;
  /** Returns a workflow's own plan, if this process has its code. */
  findPlan(name: string): Plan | undefined;
}

export interface GraphSelector {
  readonly name: string;
  readonly version: string | undefined;
  /** Selects the store, if there is one per zone. */
  readonly threadId: string;
  /** The rule that all of the caller's runs get. */
  readonly rule: ResidencyRule | undefined;
  /** Whether the caller is an end user, who sees only public channels and may not give staff approvals. */
  readonly isEndUser: boolean;
}

export interface StandIn {
  readonly graph: CompiledGraph;
  /** Whether any of its versions is a prebuilt or durable agent. A deploy can change that. */
  isAgent(): boolean;
}

const maxCachedGraphs = 200;

/** Keeps the graphs that calls execute on. The requests that share a graph also share the feeds of its runs. */
export class StandInGraphs {
  readonly #host: GraphHost;
  readonly #graphs: LruCache<StandIn> = createLruCache(maxCachedGraphs);

  constructor(host: GraphHost) {
    this.#host = host;
  }

  /** Throws `NotFound` if no worker has registered the graph, and `PermissionDenied` if it is closed to the caller. */
  async get({ name, version, threadId, rule, isEndUser }: GraphSelector): Promise<StandIn> {
    const { saver, runner, ports, region, zones } = this.#host;
    const zone = saver.zones ? zoneOf(threadId) : "";
    const key = JSON.stringify([name, version, zone, rule, isEndUser]);
    const cached = this.#graphs.get(key);
    if (cached && !isEndUser) return cached;
    let parsesContext = false;
    let isAgent = false;
    let entryWithoutCode: CatalogEntry | undefined;
    const readPlan = async () => {
      const catalog = await readCatalog(saver.zones?.get(zone) ?? saver, name).catch(emptyIfNotSetUp);
      const matching = catalog.filter((entry) => version === undefined || servesVersion(entry.version, version));
      parsesContext = matching.some(({ agent, interfaces }) => !agent && interfaces?.[0]?.hasContextSchema);
      isAgent = matching.some(({ agent }) => agent);
      const plan = buildStandInPlan(name, matching, version);
      if (isEndUser) for (const entry of matching) checkEndUserGraph(name, entry);
      const own = this.#host.findPlan(name);
      entryWithoutCode = own ? undefined : defaultEntry(matching);
      // A key or a declared ID can lead to a colleague's run, so an end user's submission of such a workflow is refused.
      if (isEndUser) return toEndUserPlan(plan, defaultEntry(matching)!);
      return { ...plan, ...(own?.key && { key: own.key }), ...(own?.runId && { runId: own.runId }) };
    };
    const cluster: ClusterBinding = {
      region,
      zones: zones.custom,
      defaultRule: rule,
      runner: () => adaptRunner(withCallerRule(runner, rule), () => ({ parsesContext, entryWithoutCode }), isEndUser),
    };
    const options = { cluster, checkpointer: saver, ports };
    const plan = await readPlan();
    // An end user's call is checked before the graph refreshes its plan, and a deploy may have made channels private.
    if (cached?.isAgent() === isAgent && hasSameOutput(cached.graph.plan, plan)) return cached;
    const graph =
      version === undefined
        ? (new DeployFollowingGraph(plan, readPlan, options) as unknown as CompiledGraph)
        : new CompiledGraph({ ...plan, followsDeploys: true }, options);
    const standIn = { graph, isAgent: () => isAgent };
    this.#graphs.set(key, standIn);
    return standIn;
  }
}

function withCallerRule(runner: RunnerWithApi, rule: ResidencyRule | undefined): Runner {
  const { runs } = runner;
  return rule && runs && "under" in runs ? overrideMethods<RunnerWithApi>(runner, { runs: runs.under(rule) }) : runner;
}

function hasSameOutput(first: Plan, second: Plan): boolean {
  return JSON.stringify(first.output) === JSON.stringify(second.output);
}

/**
 * Like every remote caller, a URL client must not set the identity that the LangGraph API authenticates. A graph's caller
 * usually applies its context schema, which here only the workers have.
 */
function adaptRunner(
  runner: Runner,
  describe: () => { parsesContext: boolean; entryWithoutCode: CatalogEntry | undefined },
  isEndUser: boolean,
): Runner {
  const start: Runner["start"] = async (original, ...rest) => {
    const request = isEndUser ? markEndUserAnswers(original) : original;
    const given = request.settings && (decodeValue(request.settings) as RunSettings);
    checkNoIdentity(given);
    const { parsesContext, entryWithoutCode } = describe();
    if (request.kind === "input") checkNeedsNoCode(entryWithoutCode, request);
    if (request.kind === "update" || !parsesContext) return await runner.start(request, ...rest);
    const settings = encodeValue({ ...given, parseContextOf: request.graph.name }, "context");
    return await runner.start({ ...request, settings }, ...rest);
  };
  return overrideMethods(runner, { start });
}

/** The worker checks marked answers under its claim, so one cannot reach a staff approval that is requested meanwhile. */
function markEndUserAnswers(request: BoundRequest): BoundRequest {
  if (request.kind !== "resume") return request;
  // A `Command` without `update` and `goto` is encoded as its bare answers.
  const given = decodeValue(request.input) as { readonly kind?: string; readonly answers?: { readonly kind: string } };
  const resume = { ...(given.answers && given), answers: given.answers ?? given };
  if (resume.answers.kind === "none") return request;
  return { ...request, input: encodeValue({ ...resume, isEndUser: true }, "resume") };
}
