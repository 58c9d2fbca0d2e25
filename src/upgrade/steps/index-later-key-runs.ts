/**
 * A repair finds the later runs of a key by a search term, which release 0.8 did not store. Without it, a repair would retry an edit
 * that a newer one has superseded. Rewriting a spec is expensive, so only the runs behind one that can still be retried get the term.
 */

import { keyTerm } from "../../run/request/metadata.ts";
import { keyPlaceOf } from "../../run/run-places.ts";
import { type RunRecord, runStatuses } from "../../run/run-record.ts";
import { eachRun, maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { eachPage } from "../../util/each-page.ts";
import { convertAll } from "../convert-all.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";

const query = { limit: maxRunsPerQuery, omitInput: true, strict: false };

export const indexLaterKeyRuns: MigrationStep = {
  subject: "unindexed runs of keys",
  async *scan({ saver }: MigrationContext): AsyncGenerator<MigrationPage, void> {
    const firstPositions = await readFirstPositions(saver);
    if (firstPositions.size === 0) return;
    const lacksTerm = (run: RunRecord) => {
      const place = keyPlaceOf(run);
      if (!place || place.position <= (firstPositions.get(place.line) ?? place.position)) return false;
      return !run.spec.terms?.includes(keyTerm(place.line));
    };
    const readPage = (last?: RunRecord) => saver.listRuns({ ...query, ...(last && { after: last.spec.runId }) });
    for await (const page of eachPage<RunRecord>(readPage)) {
      const runIds = page.filter(lacksTerm).map(({ spec }) => spec.runId);
      yield { count: runIds.length, convert: () => convertAll(runIds, (runId) => addKeyTerm(saver, runId)) };
    }
  },
};

/** Returns the position of each key's first run that has not succeeded. */
async function readFirstPositions(saver: Saver): Promise<Map<string, number>> {
  const positions = new Map<string, number>();
  const statuses = runStatuses.filter((status) => status !== "succeeded");
  for await (const run of eachRun(saver, { ...query, statuses })) {
    const place = keyPlaceOf(run);
    if (place) positions.set(place.line, Math.min(place.position, positions.get(place.line) ?? place.position));
  }
  return positions;
}

async function addKeyTerm(saver: Saver, runId: string): Promise<void> {
  const run = await saver.getRun(runId);
  if (!run) return;
  const { spec, state } = run;
  const terms = `${spec.terms ?? ""} ${keyTerm(keyPlaceOf(run)!.line)}`.trimStart();
  await saver.waits.replaceRun(run, { spec: { ...spec, terms }, state: { ...state, revision: state.revision + 1 } });
}
