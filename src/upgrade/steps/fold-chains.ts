/** Gives each run one record. A paused run gets its pause, and held input returns to its thread's queue. */

import { AgentmaticError } from "../../errors.ts";
import { requestIdOf } from "../../run/former-records.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { maxRunsPerQuery } from "../../run/store/run-store-interface.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { isEncrypted } from "../../storage/saver-wrappers/encryption/cipher.ts";
import { eachPage } from "../../util/each-page.ts";
import { linkKindOf } from "../chains/chain-links.ts";
import { convertThread, needsConversion } from "../chains/convert-thread.ts";
import { concurrencyOf, convertAll } from "../convert-all.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { rawStoreOf, selectSaver } from "../select-saver.ts";
import { skipAbsentDocuments } from "./absent-documents-saver.ts";
import { deleteCollection } from "./delete-collection.ts";

export const foldChains: MigrationStep = {
  subject: "records of pauses, wake-ups, answers and retries",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    const store = rawStoreOf(context);
    const withKnownKeys = await skipAbsentDocuments(store, ["webhook/", "heldwebhook/", "report/", "resume/"]);
    const toPage = (records: readonly RunRecord[], own: MigrationContext): MigrationPage => {
      if (!store.deleteRecords && records.some(linkKindOf)) throw cannotDeleteError(store);
      const threadIds = new Set(records.map(({ spec }) => spec.threadId));
      const fast = { ...own, saver: withKnownKeys(own.saver) };
      return {
        count: records.length,
        convert: () => convertAll(threadIds, (id) => convertThread(fast, id), concurrencyOf(store)),
      };
    };
    // An encrypted record hides its link, so those are listed again with the keys.
    let encrypted: MigrationContext | undefined;
    for await (const page of eachRecordPage(store)) {
      const { plain = [], sealed = [] } = Object.groupBy(page, ({ spec: { settings } }) =>
        settings && isEncrypted(settings) ? "sealed" : "plain",
      );
      for (const { spec } of sealed.filter(mayBeInChain))
        encrypted = selectSaver(context, `Run ${spec.runId}`, spec.settings);
      yield toPage(plain.filter(needsConversion), selectSaver(context, "", undefined));
    }
    if (encrypted)
      for await (const page of eachRecordPage(encrypted.saver)) yield toPage(page.filter(needsConversion), encrypted);
    yield* deleteCollection(store, "heldwebhook/");
  },
};

/** Reads the next records while the caller works on these. It leaves out those that the saver cannot read. */
async function* eachRecordPage(saver: Saver): AsyncGenerator<readonly RunRecord[], void> {
  let next = readRecordPage(saver, undefined);
  for (let page = await next; page.length > 0; page = await next) {
    next = readRecordPage(saver, page.at(-1));
    next.catch(() => undefined);
    yield page;
  }
}

async function readRecordPage(saver: Saver, after: RunRecord | undefined): Promise<RunRecord[]> {
  const query = { limit: maxRunsPerQuery, omitInput: true, strict: false };
  // With this many, some threads are being computed while others wait for the store.
  const size = 10 * concurrencyOf(saver);
  const page: RunRecord[] = [];
  const read = (last = after) => saver.listRuns({ ...query, ...(last && { after: last.spec.runId }) });
  for await (const records of eachPage<RunRecord>(read)) if (page.push(...records) >= size) break;
  return page;
}

/** Only a run that has succeeded with its own input is sure to need no key. */
function mayBeInChain({ spec, state }: RunRecord): boolean {
  return state.status !== "succeeded" || spec.kind === "resume" || requestIdOf(spec.runId) !== spec.runId;
}

function cannotDeleteError({ kind }: Saver): AgentmaticError {
  const text = `The ${kind} saver has no deleteRecords method, which the migration needs to give each run one record. Add it, and test it with saverCases.`;
  return new AgentmaticError("FailedPrecondition", text, { details: { reason: "migration-needs-method" } });
}
