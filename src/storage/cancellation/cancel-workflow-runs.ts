/** Cancels the runs of a workflow in one tenant and zone, for `cancel({ key })` and `cancelOn`. */

import { isSelected, toCancellationTerms, toExclusionTerm } from "../../run/cancellation-terms.ts";
import { zoned } from "../../run/ids.ts";
import { tenantOf } from "../../run/owner.ts";
import { keyLineId } from "../../run/run-places.ts";
import {
  endTimeOf,
  isEnding,
  type RunRecord,
  type RunSpec,
  type RunStatus,
  runStatuses,
} from "../../run/run-record.ts";
import { storeOf } from "../../run/store/document-index.ts";
import { eachRun } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { SearchQuery } from "../checkpoint/search-index-interface.ts";
import { executeSearch } from "../search/execute-search.ts";
import type { WorkflowSelection } from "../waits/children/child-log-entries.ts";
import { listKeyRuns } from "../waits/lines/list-key-runs.ts";
import { decodeSettings } from "../waits/resumes/inherit-options.ts";
import { type CancellationHost, mapInBatches, SuccessorCanceller, starterOf } from "./successor-canceller.ts";

export interface WorkflowCancellation extends WorkflowSelection {
  readonly zone: string;
  readonly tenant: string | undefined;
  readonly preview: string | undefined;
  /** The event that asks for the cancellation. It spares the runs that were accepted later, unless they descend from an earlier one. */
  readonly event?: RunSpec;
}

type StatusFilter = Pick<SearchQuery<RunStatus>, "statuses" | "endedSinceMs">;

const unfinished: StatusFilter = { statuses: runStatuses.filter((status) => !isEnding(status)) };
/** The clocks of two processes may differ by this much (P31). */
const clockMarginMs = 2_000;
const pageSize = 1_000;

/** Resolves with the IDs of the cancelled runs, oldest first. */
export async function cancelWorkflowRuns(host: CancellationHost, request: WorkflowCancellation): Promise<string[]> {
  const { graph, keyAddress, events, zone, tenant, preview, event, declaredRunId } = request;
  const store = storeOf<Saver>(host.saver, zoned(zone, graph));
  const line = keyAddress && keyLineId(keyAddress, preview);
  const terms = toCancellationTerms({ graph, tenant: tenant ?? "", preview: preview ?? "", line });
  if (declaredRunId) {
    if (await store.getRun(declaredRunId, { omitInput: true })) return [];
    // Another copy of the event may start the run meanwhile.
    terms.push(toExclusionTerm(declaredRunId));
  }
  const sinceMs = Math.max(0, Math.floor(event?.createdAtMs ?? host.ports.clock.wallMs()) - clockMarginMs);
  const isEarlier = ({ spec }: RunRecord) => !event || isAcceptedBefore(spec, event);
  /** Returns the run itself or its nearest ancestor that is selected and was accepted in time. */
  const findRoot = async (listed: RunRecord) => {
    const seen = new Set<string>();
    for (let run: RunRecord | undefined = listed; run && !seen.has(run.spec.runId); ) {
      seen.add(run.spec.runId);
      const isMatch = isSelected(run, terms);
      if (isMatch && isEarlier(run)) return run;
      const starterId: string | undefined =
        isEnding(run.state.status) && endTimeOf(run) < sinceMs ? undefined : starterOf(run);
      const starter: RunRecord | undefined = starterId ? await store.getRun(starterId, { omitInput: true }) : undefined;
      // A listener counts from its event, so that of two events with one key, the second cancels what the first has started.
      if (isMatch && starter && events.includes(starter.spec.graph.name) && isEarlier(starter)) return run;
      run = starter;
    }
    return undefined;
  };
  const list = async (name: string) => {
    if (name === graph && line) return await listKeyRuns(store, line);
    if (!store.searchIndex) return await scanRuns(store, name, tenant, sinceMs);
    const runs = await searchRuns(store, name, tenant, unfinished);
    const ended = { statuses: runStatuses.filter(isEnding), endedSinceMs: sinceMs };
    return [...(await searchRuns(store, name, tenant, ended)), ...runs];
  };
  /** Whether an event in the workflow's `on` came before the cancelling one, and may still start a run. */
  const isOvertaken = ({ spec, state }: RunRecord) =>
    event !== undefined &&
    !isEnding(state.status) &&
    tenantOf(spec) === tenant &&
    spec.originPreview === preview &&
    isAcceptedBefore(spec, event) &&
    dueMsOf(spec) <= event.createdAtMs;
  const canceller = new SuccessorCanceller(host, terms, event?.runId);
  // The work may pass from an event to the workflow between their listings, so the workflow is then listed twice.
  for (const name of events.length > 0 ? [graph, ...events, graph] : [graph]) {
    const runs = await list(name);
    const roots = await mapInBatches(runs, findRoot);
    await canceller.cancel(roots.filter((root) => root !== undefined));
    if (name !== graph) await canceller.cancelListenersOf(runs.filter(isOvertaken));
  }
  return canceller.cancelled;
}

/** An event is not before itself. Of two runs that different processes have accepted in one millisecond, either may be first. */
function isAcceptedBefore(run: RunSpec, event: RunSpec): boolean {
  const difference = run.createdAtMs - event.createdAtMs || (run.orderInMs ?? 0) - (event.orderInMs ?? 0);
  // Two runs of one event must not cancel each other's listeners.
  if (difference === 0 && run.graph.name === event.graph.name) return run.runId < event.runId;
  return difference <= 0;
}

function dueMsOf(spec: RunSpec): number {
  const { start = { delayMs: 0 } } = decodeSettings(spec);
  return "atMs" in start ? start.atMs : spec.createdAtMs + start.delayMs;
}

/**
 * Returns the runs that are unfinished or have ended since `sinceMs`, oldest first. A scan for unfinished runs alone would miss a job that
 * passes on to a successor whose ID the scan has already passed.
 */
async function scanRuns(
  store: Saver,
  graph: string,
  tenant: string | undefined,
  sinceMs: number,
): Promise<RunRecord[]> {
  const runs: RunRecord[] = [];
  for await (const run of eachRun(store, { limit: pageSize, omitInput: true })) {
    const { spec, state } = run;
    if (spec.graph.name !== graph || tenantOf(spec) !== tenant) continue;
    if (!isEnding(state.status) || endTimeOf(run) >= sinceMs) runs.push(run);
  }
  return runs.sort((a, b) => a.spec.createdAtMs - b.spec.createdAtMs);
}

/** Returns the runs oldest first. It keeps a run whose status has changed since the index was read, because that may have left a successor. */
async function searchRuns(
  store: Saver,
  graph: string,
  tenant: string | undefined,
  filter: StatusFilter,
): Promise<RunRecord[]> {
  const runs: RunRecord[] = [];
  let after: string | undefined;
  do {
    const page = await executeSearch(
      store,
      { graph, tenant, after, limit: pageSize },
      {
        statuses: runStatuses,
        find: (index, query) => index.runs({ ...query, ...filter }),
        load: ({ id }) => store.getRun(id, { omitInput: true }),
      },
    );
    runs.push(...page.views);
    after = page.next;
  } while (after !== undefined);
  return runs.reverse();
}
