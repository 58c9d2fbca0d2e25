/**
 * The conformance suite that every saver must pass.
 *
 * @example
 * for (const testCase of saverCases) test(displayTitle(testCase), () => testCase.run(createContext()));
 */

import { deltaCases } from "./cases/channel-deltas.ts";
import { valueCases } from "./cases/channel-values.ts";
import { claimCases } from "./cases/claims.ts";
import { commitCases } from "./cases/commits.ts";
import { documentCases } from "./cases/documents.ts";
import { historyCases } from "./cases/history-maintenance.ts";
import { idCases } from "./cases/id-validation.ts";
import { memberCases } from "./cases/member-heartbeats.ts";
import { messageCases } from "./cases/messages.ts";
import { pauseCases } from "./cases/pauses.ts";
import { writeCases } from "./cases/pending-writes.ts";
import { raceCases } from "./cases/races.ts";
import { replacedRunCases } from "./cases/replaced-runs.ts";
import { admissionCases } from "./cases/run-admission.ts";
import { finishCases } from "./cases/run-completion.ts";
import { runCases } from "./cases/run-records.ts";
import { setupCases } from "./cases/store-setup.ts";
import { threadCases } from "./cases/threads.ts";
import type { ConformanceCase } from "./conformance-case.ts";

/** The conformance cases for a `Saver`. */
export const saverCases: readonly ConformanceCase[] = [
  ...setupCases,
  ...memberCases,
  ...idCases,
  ...admissionCases,
  ...claimCases,
  ...writeCases,
  ...commitCases,
  ...valueCases,
  ...deltaCases,
  ...finishCases,
  ...runCases,
  ...threadCases,
  ...historyCases,
  ...documentCases,
  ...raceCases,
  ...pauseCases,
  ...replacedRunCases,
  ...messageCases,
];
