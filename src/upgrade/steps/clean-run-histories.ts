/**
 * Releases 0.7 and 0.8 kept a run from the release before them with the need for a patch that only later workers listed. No worker lists
 * those patches now.
 */

import { type AttemptRecord, type Place, type RunNote, type RunRecord, runStatuses } from "../../run/run-record.ts";
import { maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import { eachPage } from "../../util/each-page.ts";
import { convertAll } from "../convert-all.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";

const releaseNeed = /^patch:.*:agentmatic-0\.(7|8|8-line)$/s;

export const cleanRunHistories: MigrationStep = {
  subject: "runs that are marked for a release",
  async *scan({ saver }: MigrationContext): AsyncGenerator<MigrationPage, void> {
    // Any other run can still get an attempt.
    const query = {
      statuses: runStatuses.filter((status) => status !== "succeeded"),
      omitInput: true,
      limit: maxRunsPerQuery,
    };
    const readPage = (last?: RunRecord) => saver.listRuns({ ...query, ...(last && { after: last.spec.runId }) });
    for await (const page of eachPage<RunRecord>(readPage)) {
      const changes = page.flatMap((record) => {
        const { state } = record;
        const history = state.history.flatMap(cleanEntry);
        if (JSON.stringify(history) === JSON.stringify(state.history)) return [];
        return { record, state: { ...state, revision: state.revision + 1, history } };
      });
      const convert = () => convertAll(changes, ({ record, state }) => saver.waits.replaceRun(record, { state }));
      yield { count: changes.length, convert };
    }
  },
};

function cleanEntry(entry: AttemptRecord & RunNote): (AttemptRecord & RunNote)[] {
  const { needs: _needs, ...rest } = entry;
  const needs = entry.needs?.filter((need) => !releaseNeed.test(need)) ?? [];
  // Release 0.8 began the history of a run in a line with an entry that only carried the need.
  const { attempt, worker: _worker, reason: _reason, atMs: _atMs, isDraining, ...note } = rest;
  if (attempt === 0 && isDraining && Object.keys(note).length === 0) return [];
  return [
    {
      ...(needs.length > 0 ? { ...entry, needs } : rest),
      ...(entry.places && { places: entry.places.map(cleanPlace) }),
    },
  ];
}

/** `formerId` named the thread or quota with which release 0.7 enforced the key or limit. */
function cleanPlace({ formerId: _formerId, ...place }: Place & { readonly formerId?: string }): Place {
  return place;
}
