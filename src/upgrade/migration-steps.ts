import type { MigrationStep } from "./migration-step.ts";
import { applyDeferredCancellations } from "./steps/apply-deferred-cancellations.ts";
import { cleanRunHistories } from "./steps/clean-run-histories.ts";
import { convertInboxes } from "./steps/convert-inboxes.ts";
import { convertTimers } from "./steps/convert-timers.ts";
import { foldChains } from "./steps/fold-chains.ts";
import { indexLaterKeyRuns } from "./steps/index-later-key-runs.ts";
import { indexOldDocuments } from "./steps/index-old-documents.ts";
import { lineUpKeyThreads } from "./steps/line-up-key-threads.ts";
import { lineUpQuotaHolders } from "./steps/line-up-quota-holders.ts";
import { lineUpWaitingRuns } from "./steps/line-up-waiting-runs.ts";
import { moveApprovers } from "./steps/move-approvers.ts";
import { scopeOldSchedules } from "./steps/scope-old-schedules.ts";

/** The steps that convert a store of any earlier release, in the order in which they run. Each has a file in `steps/`. */
export const migrationSteps: readonly MigrationStep[] = [
  indexOldDocuments,
  scopeOldSchedules,
  convertInboxes,
  // These three read the IDs of records that the next step deletes.
  convertTimers,
  moveApprovers,
  lineUpQuotaHolders,
  foldChains,
  applyDeferredCancellations,
  cleanRunHistories,
  lineUpKeyThreads,
  lineUpWaitingRuns,
  indexLaterKeyRuns,
];
