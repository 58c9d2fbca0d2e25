/** Gives each run one record. A paused run gets its pause, and held input returns to its thread's queue. */

import { AgentmaticError } from "../../errors.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { eachPage } from "../../util/each-page.ts";
import { linkKindOf } from "../chains/chain-links.ts";
import { convertThread, needsConversion } from "../chains/convert-thread.ts";
import { convertAll } from "../convert-all.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { rawStoreOf, selectSaver } from "../select-saver.ts";
import { deleteCollection } from "./delete-collection.ts";

export const foldChains: MigrationStep = {
  subject: "records of pauses, wake-ups, answers and retries",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    const store = rawStoreOf(context);
    const query = { limit: maxRunsPerQuery, omitInput: true, strict: false };
    const readPage = (last?: RunRecord) => store.listRuns({ ...query, ...(last && { after: last.spec.runId }) });
    for await (const page of eachPage<RunRecord>(readPage)) {
      const records = page.filter(needsConversion);
      if (!store.deleteRecords && records.some(linkKindOf)) throw cannotDeleteError(store);
      const threads = new Map(
        records.map(({ spec }) => [spec.threadId, selectSaver(context, `Run ${spec.runId}`, spec.settings)]),
      );
      yield { count: records.length, convert: () => convertAll(threads, ([id, own]) => convertThread(own, id)) };
    }
    yield* deleteCollection(store, "heldwebhook/");
  },
};

function cannotDeleteError({ kind }: Saver): AgentmaticError {
  const text = `The ${kind} saver has no deleteRecords method, which the migration needs to give each run one record. Add it, and test it with saverCases.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "migration-needs-method" } });
}
