/** Says where in its line a waiting run stands. */

import type { RunLine } from "../../../run/api/run-response-types.ts";
import type { RunWait } from "../../../run/api/runs-api.ts";
import { type LineValues, shortenLineValue } from "../../../run/run-places.ts";
import type { Place, RunRecord } from "../../../run/run-record.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { eachDocumentPage } from "../../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, maxDocumentsPerQuery } from "../../../run/store/document-store-interface.ts";
import { isThrottle } from "../../../run/throttle.ts";
import { decodeEntry, entryOf } from "../../../storage/waits/lines/line-documents.ts";
import { decodeSettings } from "../../../storage/waits/resumes/inherit-options.ts";

/** The highest place that is reported, because finding a place means listing the keys of all entries ahead. */
const maxPlace = 10_000;

/** The caller must have checked that this process may read the run. */
export async function describeLine(
  store: DocumentStore,
  run: RunRecord,
  { place, holders }: { readonly place: Place; readonly holders: readonly string[] },
): Promise<Required<Pick<RunWait, "line">>> {
  const { spec } = run;
  const kind = kindOfLine(place);
  const value = lineValueOf(run, place);
  const isHolder = holders.includes(spec.runId);
  const found = isHolder
    ? { place: 1 }
    : await findPlace(storeOf(store, place.line), entryOf(spec, place, run.state).key);
  const runAhead = found?.runAhead ?? (found && place.isKey && !isHolder ? holders[0] : undefined);
  const line = {
    kind,
    name: place.name,
    limit: place.limit,
    ...(value !== undefined && { value }),
    ...found,
    ...(runAhead && { runAhead }),
    ...(spec.places?.some(({ latestMs }) => latestMs !== undefined) ? { isDebounced: true as const } : {}),
  } as const;
  return { line };
}

export function kindOfLine(place: Place): RunLine["kind"] {
  return place.isKey ? "key" : isThrottle(place) ? "throttle" : "limit";
}

/** Returns what the key function returned at the run's submission. A later round may have moved the run to the line of another key. */
export function lineValueOf({ spec }: RunRecord, place: Place): string | undefined {
  if (isThrottle(place) || !spec.places?.some(({ line }) => line === place.line)) return undefined;
  // Release 0.8 stored the whole value.
  return shortenLineValue((decodeSettings(spec) as LineValues).lineValues?.[place.isKey ? "key" : "limit"]);
}

async function findPlace(store: DocumentStore, key: string): Promise<{ place: number; runAhead?: string } | undefined> {
  if (!(await store.getDocument(key))) return undefined;
  const group = key.slice(0, key.lastIndexOf("/") + 1);
  let [place, aheadKey]: [number, string | undefined] = [1, undefined];
  for await (const page of eachDocumentPage(store, group, { limit: maxDocumentsPerQuery, omitValues: true })) {
    const ahead = page.filter((entry) => entry.key < key);
    place += ahead.length;
    aheadKey = ahead.at(-1)?.key ?? aheadKey;
    if (place > maxPlace) return undefined;
    if (ahead.length < page.length) break;
  }
  const entry = aheadKey === undefined ? undefined : await store.getDocument(aheadKey);
  return { place, ...(entry && { runAhead: decodeEntry(entry).id }) };
}
