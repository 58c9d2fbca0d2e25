/**
 * Releases 0.7 and 0.8 kept a run from the release before them with the need for a patch that only later workers listed. No worker lists
 * those patches now. Release 0.7 also admitted wake-ups, answers and retries of 0.8's runs without their places in lines.
 */

import { submittedRunId } from "../../run/chain-links.ts";
import { addNote } from "../../run/lifecycle/state-transitions.ts";
import { placesOf } from "../../run/run-places.ts";
import type { AttemptRecord, Place, RunRecord, RunState } from "../../run/run-record.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachLivePage } from "./each-live-page.ts";

const releaseNeed = /^patch:.*:agentmatic-0\.(7|8|8-line)$/s;

export const cleanRunHistories: MigrationStep = {
  subject: "runs that are marked for a release",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachLivePage(context.saver)) {
      const changes = (await Promise.all(page.map((record) => planChange(context, record)))).flat();
      const convert = async () =>
        void (await Promise.all(changes.map(({ runId, state }) => context.saver.updateRun(runId, state))));
      yield { count: changes.length, convert };
    }
  },
};

async function planChange(context: MigrationContext, record: RunRecord): Promise<{ runId: string; state: RunState }[]> {
  const places = await readLostPlaces(context, record);
  const noted = places.length > 0 ? addNote(record, { places }, context.ports.clock.wallMs()) : record.state;
  const history = noted.history.flatMap(cleanEntry);
  if (JSON.stringify(history) === JSON.stringify(record.state.history)) return [];
  return [{ runId: record.spec.runId, state: { ...record.state, revision: record.state.revision + 1, history } }];
}

/** Returns the places that a record should have inherited. */
async function readLostPlaces({ saver }: MigrationContext, record: RunRecord): Promise<readonly Place[]> {
  const { spec } = record;
  if (submittedRunId(spec) === spec.runId || placesOf(record).length > 0) return [];
  for (const runId of new Set([spec.chain?.after ?? [], submittedRunId(spec)].flat())) {
    const earlier = await saver.getRun(runId, { omitInput: true });
    if (earlier?.spec.threadId === spec.threadId && placesOf(earlier).length > 0) return placesOf(earlier);
  }
  return [];
}

function cleanEntry(entry: AttemptRecord): AttemptRecord[] {
  const { needs: _needs, ...rest } = entry;
  const needs = entry.needs?.filter((need) => !releaseNeed.test(need)) ?? [];
  // Release 0.8 began the history of a run in a line with an entry that only carried the need.
  if (entry.attempt === 0 && entry.isDraining && !entry.places && !entry.isReplaced) return [];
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
