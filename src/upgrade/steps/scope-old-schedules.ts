/**
 * A schedule's index entry says who may read the schedule, so that a process outside its residency rule never fetches the input. The
 * entries of releases 0.3 and 0.4 lack that scope. Writing the schedule again replaces them.
 */

import { documentName } from "../../run/store/collections.ts";
import { decodeIndexEntry, dueKeyPrefix } from "../../run/store/document-index.ts";
import { eachDocumentPage } from "../../run/store/document-scans-and-updates.ts";
import { readDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { schedulePrefix } from "../../run/store/schedule-documents.ts";
import { replaceDocument } from "../../storage/retention/collections/declared-documents.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";

export const scopeOldSchedules: MigrationStep = {
  subject: "schedules without a residency scope",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachDocumentPage(context.saver, dueKeyPrefix(schedulePrefix), {})) {
      const unscoped = page.filter((entry) => decodeUnlessCorrupt(entry, lacksScope));
      const convert = async () => void (await Promise.all(unscoped.map((entry) => replaceEntry(context, entry))));
      yield { count: unscoped.length, convert };
    }
  },
};

function lacksScope(entry: StoredDocument): boolean {
  return decodeIndexEntry(entry).scope === undefined;
}

async function replaceEntry({ saver, ports }: MigrationContext, entry: StoredDocument): Promise<void> {
  const { key, version } = decodeIndexEntry(entry);
  const schedule = await saver.getDocument(key);
  if (schedule?.version === version) {
    // A schedule that cannot be decoded would be written without any entry.
    if (!decodeUnlessCorrupt(schedule, readDocument)) return;
    const write = {
      key: `${schedulePrefix}${documentName(key)}`,
      value: schedule.value,
      version: ports.ids.next(),
    } as const;
    await replaceDocument(saver, schedule, write, ports.clock.wallMs());
  }
  // A crash, of that release or of the migration, can leave the entry of a replaced version.
  await saver.deleteDocument(entry.key, version);
}
