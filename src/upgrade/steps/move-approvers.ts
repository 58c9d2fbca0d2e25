/** Before release 0.9, an approver's document was named after the record of the answer, and went with it. Now it belongs to the thread. */

import { documentName } from "../../run/store/collections.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import { decodeApprover, storeApprover } from "../../storage/waits/resumes/approver-documents.ts";
import { submittedRunId } from "../chains/chain-links.ts";
import { convertAll } from "../convert-all.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachOldDocumentPage } from "../select-saver.ts";

export const moveApprovers: MigrationStep = {
  subject: "approvers",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachOldDocumentPage(context, "approver/", 100)) {
      const old = page.flatMap((found) => {
        const approver = decodeUnlessCorrupt(found.document, decodeApprover);
        return approver && approver.runId === undefined ? { ...found, approver } : [];
      });
      const convert = () =>
        convertAll(old, async ({ document, context: { saver, ports }, approver: { threadId, tenants, answer } }) => {
          const resumeId = documentName(document.key);
          const record = await saver.getRun(resumeId, { omitInput: true });
          if (record)
            await storeApprover(
              saver,
              resumeId,
              { threadId, runId: submittedRunId(record), tenants, answer },
              ports.ids,
            );
          await deleteIfUnchanged(saver, document);
        });
      yield { count: old.length, convert };
    }
  },
};
