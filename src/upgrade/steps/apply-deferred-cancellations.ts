/** Before release 0.9, a process outside a run's regions could not cancel it at a pause or a halt, and left that to a timer document. */

import { dueState, reopenedState } from "../../run/lifecycle/pause-transitions.ts";
import { isTerminal } from "../../run/run-record.ts";
import { deleteIfUnchanged } from "../../run/store/document-scans-and-updates.ts";
import { readDocument } from "../../run/store/document-store-interface.ts";
import { type Timer, timerPrefix } from "../../run/store/timer-documents.ts";
import { isPausedOrHalted } from "../../storage/waits/thread-runs/cancel-run.ts";
import { expectEndReports } from "../../storage/waits/thread-runs/end-reports.ts";
import { readWriter } from "../../storage/waits/thread-runs/read-writer.ts";
import { decodeUnlessCorrupt } from "../decode-unless-corrupt.ts";
import type { MigrationContext, MigrationPage, MigrationStep } from "../migration-step.ts";
import { eachOldDocumentPage } from "../select-saver.ts";

export const applyDeferredCancellations: MigrationStep = {
  subject: "cancellations from other regions",
  async *scan(context: MigrationContext): AsyncGenerator<MigrationPage, void> {
    for await (const page of eachOldDocumentPage(context, timerPrefix, 1_000)) {
      const timers = page.filter(({ document }) => decodeUnlessCorrupt(document, readDocument)?.cancel === true);
      const convert = async () => {
        // Several timers may name one run.
        for (const { document, context: own } of timers) {
          await requestCancel(own, readDocument(document) as unknown as Timer);
          await deleteIfUnchanged(own.saver, document);
        }
      };
      yield { count: timers.length, convert };
    }
  },
};

/** The first process that starts ends the run, calls its cleanup handler and frees its permits. */
async function requestCancel({ saver, ports }: MigrationContext, { threadId, runId }: Timer): Promise<void> {
  const run = await readWriter(saver, threadId, runId, { omitInput: true });
  if (!run) return;
  let { state } = run;
  if (isTerminal(state.status)) {
    if (!(await isPausedOrHalted(saver, run))) return;
    await expectEndReports(saver, run, ports);
    state = state.pause ? dueState(state) : reopenedState(run, ports.clock.wallMs());
  }
  await saver.waits.replaceRun(run, { state: { ...state, revision: run.state.revision + 1, cancelRequested: true } });
}
