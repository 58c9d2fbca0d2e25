/** Builds the reports of `onRunEnd`. */

import type { AgentmaticError } from "../../errors.ts";
import type { UnhandledSignal } from "../../run/api/run-response-types.ts";
import { fromRunErrorValue } from "../../run/errors/serialize-error-cause.ts";
import { type Owner, ownerOf } from "../../run/owner.ts";
import type { ResidencyRule, RunRecord, RunStatus } from "../../run/run-record.ts";
import { type Ending, endingOf } from "../../run/store/report-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readUsage } from "../../storage/model-calls/read-usage.ts";
import { readUnhandledSignals } from "../../storage/waits/messages/unhandled-signals.ts";

/** The argument of `onRunEnd`. */
export interface EndedRun {
  /** The same in each repeat of this report, and in no other report. */
  readonly reportId: string;
  /** The ID that `submit` returned. It is the same after waits, answers and retries. */
  readonly runId: string;
  readonly threadId: string;
  readonly status: Extract<RunStatus, "succeeded" | "failed" | "cancelled" | "dead">;
  readonly graph: { readonly name: string; readonly version: string };
  readonly owner: Owner;
  /** Its `cause` is a copy of what the node threw, with its stack. */
  readonly error?: AgentmaticError;
  /** The stored model calls since the run started or last ended, so that the reports add up. A child has a report of its own. */
  readonly usage: {
    readonly calls: number;
    readonly inputTokens: number;
    readonly outputTokens: number;
    readonly cost: number;
  };
  /** If present, send the error only to services in these regions, because it may quote the run's data. */
  readonly residency?: ResidencyRule;
  readonly parentRunId?: string;
  /** The signals that the run was sent, and has ended without taking. */
  readonly unhandledSignals?: readonly UnhandledSignal[];
}

export type OnRunEnd = (run: EndedRun) => unknown;

/** `ending` is the run's current ending, or one that a retry has followed. */
export async function readEndedRun(saver: Saver, run: RunRecord, ending: Ending): Promise<EndedRun> {
  const { spec } = run;
  const { reportId, status, version } = ending;
  const current = endingOf(run);
  const isCurrent = current?.reportId === reportId;
  const { error } = isCurrent ? current : ending;
  return {
    reportId,
    runId: spec.runId,
    threadId: spec.threadId,
    status,
    graph: { name: spec.graph.name, version },
    owner: ownerOf(spec),
    ...(error && { error: fromRunErrorValue(error) }),
    usage: ending.usage ?? (await readUsage(saver, run, ending)),
    ...(spec.residency && { residency: spec.residency }),
    ...(spec.parent && { parentRunId: spec.parent.runId }),
    ...(isCurrent && (await readUnhandledSignals(saver, run))),
  };
}
