/**
 * Before release 0.8, a run waited for a permit in its coordinator's memory. It enters its line when a worker names it, but a new run could
 * get there first, so it gets its place and its entry now.
 */

import { addAncestors } from "../../cluster/coordinator/queue/lines/add-ancestors.ts";
import { mayExecute, readConcurrencyKey, readReplaceableRun } from "../../cluster/worker/execution/check-permit.ts";
import { addNote } from "../../run/lifecycle/state-transitions.ts";
import { buildLimitPlace, limitPlaceOf, placesOf, startMsOf } from "../../run/run-places.ts";
import type { Place, RunRecord } from "../../run/run-record.ts";
import { putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import { encodeEntry, entryOf, readHolders } from "../../storage/waits/lines/line-documents.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachLivePage } from "./each-live-page.ts";

type Change = () => Promise<unknown>;

export const lineUpWaitingRuns: MigrationStep = {
  subject: "runs that wait for a permit outside a line",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachLivePage(context.saver)) {
      const queued = page.filter(({ state, active }) => active && state.status === "queued");
      const planned = queued.map((record) => (limitPlaceOf(record) ? planAncestors : planEntry)(context, record));
      const changes = (await Promise.all(planned)).filter((change) => change !== undefined);
      yield { count: changes.length, convert: async () => void (await Promise.all(changes.map((change) => change()))) };
    }
  },
};

async function planEntry(context: MigrationContext, listed: RunRecord): Promise<Change | undefined> {
  const { saver, ports } = context;
  const place = await findPlace(context, listed);
  if (!place) return undefined;
  const entry = entryOf(listed.spec, place, listed.state);
  // The place comes last, because a repeated migration passes over a run that has one.
  return async () => {
    if (!(await readHolders(saver, place.line)).includes(entry.id)) await putIfAbsent(saver, encodeEntry(entry));
    await saver.updateRun(entry.id, addNote(listed, { places: [...placesOf(listed), place] }, ports.clock.wallMs()));
  };
}

/** Returns the place that a worker would name, if the limit is all that the record waits for. */
async function findPlace({ saver, ports, graphs }: MigrationContext, listed: RunRecord): Promise<Place | undefined> {
  const plan = graphs.get(listed.spec.graph.name);
  const record = plan?.concurrency && (await saver.getRun(listed.spec.runId));
  if (!record || !mayExecute(record, {}, ports) || startMsOf(record) > ports.clock.wallMs()) return undefined;
  const { spec } = record;
  const [key] = placesOf(record);
  if (key && !(await readHolders(saver, key.line)).includes(spec.runId)) return undefined;
  const hasBegun = record.state.woken !== undefined && record.state.base !== undefined;
  if (spec.kind === "input" && !hasBegun && (await readReplaceableRun(saver, spec))) return undefined;
  const { fromCheckpointId: _from, ...current } = spec;
  const value = await readConcurrencyKey(saver, plan!, hasBegun ? { ...current, kind: "resume" } : spec);
  return value === undefined
    ? undefined
    : await addAncestors(saver, spec, buildLimitPlace(spec, plan!.concurrency!, value));
}

/** Release 0.8 let the child of an old holder skip the line, so its place lacks that ancestor. It would wait for its own parent. */
async function planAncestors({ saver, ports }: MigrationContext, record: RunRecord): Promise<Change | undefined> {
  const own = limitPlaceOf(record)!;
  const place = await addAncestors(saver, record.spec, own);
  if ((place.ancestors?.length ?? 0) <= (own.ancestors?.length ?? 0)) return undefined;
  const places = placesOf(record).map((each) => (each.isKey ? each : place));
  return () => saver.updateRun(record.spec.runId, addNote(record, { places }, ports.clock.wallMs()));
}
