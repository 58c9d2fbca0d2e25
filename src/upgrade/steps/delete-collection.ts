import { deleteIfUnchanged, eachDocumentPage } from "../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { convertAll } from "../convert-all.ts";
import type { MigrationPage } from "../migration-step.ts";

/** Deletes the documents of a collection that this release does not have, without counting them. */
export async function* deleteCollection(saver: Saver, prefix: string): AsyncGenerator<MigrationPage, void> {
  for await (const page of eachDocumentPage(saver, prefix, { limit: 1_000, omitValues: true }))
    yield { count: 0, convert: () => convertAll(page, (document) => deleteIfUnchanged(saver, document)) };
}
