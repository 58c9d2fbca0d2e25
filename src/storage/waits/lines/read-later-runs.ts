/** Finds out what a key's runs have done since one of them failed. An ended run has left its line, so this is a search. */

import type { Ports } from "../../../ports.ts";
import { keyTerm } from "../../../run/request/metadata.ts";
import { placesOf } from "../../../run/run-places.ts";
import type { Place, RunRecord, RunStatus } from "../../../run/run-record.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { eachRun } from "../../../run/store/run-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { listKeyRuns } from "./list-key-runs.ts";

export interface LaterRuns {
  /** Whether a later run debounces or interrupts, and so stands for all earlier ones. */
  readonly isSuperseded: boolean;
  readonly hasSucceeded: boolean;
}

/** The highest positions among a key's runs that replace earlier ones, and among those that have succeeded. */
type LastPositions = Map<string, { replacing: number; succeeded: number }>;

/** A search orders runs by their clocks, and a line by positions. These two allow for a difference. */
const clockMarginMs = 60_000;
const newestRunsRead = 4;
const runsPerPage = 500;
/** A scan of more runs than this is reused, for `reuseFactor` times as long as it took. */
const maxRescannedRuns = 1_000;
const reuseFactor = 10;

const scans: WeakMap<Saver, { readonly positions: LastPositions; readonly untilMs: number }> = new WeakMap();

/** @param place The run's place in its key's line. */
export async function readLaterRuns(saver: Saver, ports: Ports, run: RunRecord, place: Place): Promise<LaterRuns> {
  const store = storeOf<Saver>(saver, run.spec.threadId);
  const positions = store.searchIndex ? await searchKey(store, run, place) : await scanKeys(store, ports, place);
  // The line also has the runs that have arrived during a scan. Its length is small only if its runs replace each other.
  if (place.replaces) for (const other of await listKeyRuns(saver, place.line)) addRun(positions, other);
  const { replacing = 0, succeeded = 0 } = positions.get(place.line) ?? {};
  return { isSuperseded: replacing > place.position, hasSucceeded: succeeded > place.position };
}

async function searchKey(store: Saver, { spec }: RunRecord, { line }: Place): Promise<LastPositions> {
  const query = { terms: [keyTerm(line)], sinceMs: Math.max(0, Math.floor(spec.createdAtMs) - clockMarginMs) };
  const search = (statuses?: RunStatus[]) => store.searchIndex!.runs({ ...query, statuses, limit: newestRunsRead });
  const ids = new Set((await Promise.all([search(), search(["succeeded"])])).flat().map(({ id }) => id));
  ids.delete(spec.runId);
  const positions: LastPositions = new Map();
  for (const other of await Promise.all([...ids].map((id) => store.getRun(id, { omitInput: true }))))
    if (other) addRun(positions, other);
  return positions;
}

/**
 * A repair asks for each of its runs, so without reuse, it would read a large store once per run. A key whose runs replace each other
 * needs a new scan, because a run that an earlier one has missed would forbid the retry. For any other key, it only adds a warning.
 */
async function scanKeys(store: Saver, { clock }: Ports, { replaces }: Place): Promise<LastPositions> {
  const startMs = clock.monotonicMs();
  const earlier = scans.get(store);
  if (earlier && !replaces && startMs < earlier.untilMs) return earlier.positions;
  const positions: LastPositions = new Map();
  let count = 0;
  for await (const run of eachRun(store, { limit: runsPerPage, omitInput: true, strict: false })) {
    addRun(positions, run);
    count++;
  }
  const endMs = clock.monotonicMs();
  if (count > maxRescannedRuns) scans.set(store, { positions, untilMs: endMs + reuseFactor * (endMs - startMs) });
  return positions;
}

function addRun(positions: LastPositions, run: RunRecord): void {
  const [place] = placesOf(run);
  if (!place?.isKey) return;
  const last = positions.get(place.line) ?? { replacing: 0, succeeded: 0 };
  if (place.replaces) last.replacing = Math.max(last.replacing, place.position);
  if (run.state.status === "succeeded") last.succeeded = Math.max(last.succeeded, place.position);
  positions.set(place.line, last);
}
