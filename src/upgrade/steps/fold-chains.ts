/** Gives each run one record. A paused run gets its pause, and held input returns to its thread's queue. */

import { AgentmaticError } from "../../errors.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { eachPage } from "../../util/each-page.ts";
import { linkKindOf } from "../chains/chain-links.ts";
import { convertThread, needsConversion } from "../chains/convert-thread.ts";
import { checkIsDecrypted } from "../chains/old-thread.ts";
import { convertAll } from "../convert-all.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { deleteCollection } from "./delete-collection.ts";

export const foldChains: MigrationStep = {
  subject: "records of pauses, wake-ups, answers and retries",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    const { saver } = context;
    for await (const page of eachPage<RunRecord>((last) => readPage(saver, last))) {
      const records = page.filter(needsConversion);
      for (const record of records) checkIsDecrypted(record);
      if (!saver.deleteRecords && records.some(linkKindOf)) throw cannotDeleteError(saver);
      const threadIds = new Set(records.map(({ spec }) => spec.threadId));
      yield { count: records.length, convert: () => convertAll(threadIds, (id) => convertThread(context, id)) };
    }
    yield* deleteCollection(saver, "heldwebhook/");
  },
};

/** A missing key stops the migration, and a corrupt record does not. */
async function readPage(saver: Saver, last: RunRecord | undefined): Promise<readonly RunRecord[]> {
  const query = { limit: maxRunsPerQuery, omitInput: true, ...(last && { after: last.spec.runId }) };
  try {
    return await saver.listRuns({ ...query, strict: true });
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
    return await saver.listRuns({ ...query, strict: false });
  }
}

function cannotDeleteError({ kind }: Saver): AgentmaticError {
  const text = `The ${kind} saver has no deleteRecords method, which the migration needs to give each run one record. Add it, and test it with saverCases.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "migration-needs-method" } });
}
