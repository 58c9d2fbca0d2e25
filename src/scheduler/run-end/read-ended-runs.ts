/** Builds the reports of `onRunEnd` from a record that has ended. */

import type { AgentmaticError, ErrorValue } from "../../errors.ts";
import type { UnhandledSignal } from "../../run/api/run-response-types.ts";
import { linkKindOf } from "../../run/chain-links.ts";
import { fromRunErrorValue } from "../../run/errors/serialize-error-cause.ts";
import { type Owner, ownerOf } from "../../run/owner.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { isReplacedRun, replacedError } from "../../run/run-places.ts";
import { currentGraph, isEnding, type ResidencyRule, type RunRecord, type RunStatus } from "../../run/run-record.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { readUnreportedUsage, sinceLastEnding } from "../../storage/model-calls/unreported-usage.ts";
import { mayChangeThread, readChain } from "../../storage/waits/chain/read-chain.ts";
import { readRunStanding } from "../../storage/waits/chain/run-standing.ts";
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

/** Returns the reports of the paused run that this record's input has replaced, and of the run that it ends. */
export async function readEndedRuns(saver: Saver, run: RunRecord): Promise<EndedRun[]> {
  const { status, outcome } = run.state;
  const replaced = await readReplaced(saver, run);
  const error = status === "cancelled" && isReplacedRun(run) ? replacedError : outcome?.error;
  const own = isEnding(status) ? await describe(saver, run, status, error) : undefined;
  return [replaced, own].filter((report) => report !== undefined);
}

/** None of a replaced run's own records ends it. */
async function readReplaced(saver: Saver, run: RunRecord): Promise<EndedRun | undefined> {
  const { kind, runId, threadId, fromCheckpointId } = run.spec;
  if (kind !== "input" || threadId === runId || fromCheckpointId !== undefined) return undefined;
  if (!run.state.base || !mayChangeThread(run)) return undefined;
  const base = await saver.get(threadId, "", run.state.base, { waitsOnly: true });
  const writer = base && (await saver.getRun(base.checkpoint.runId));
  if (writer?.spec.threadId !== threadId || writer.state.status === "succeeded") return undefined;
  const { latest, status, error } = await readRunStanding(saver, writer);
  const isReplaced = status === "cancelled" && latest.state.status === "interrupted";
  return isReplaced ? await describe(saver, latest, status, error) : undefined;
}

async function describe(
  saver: Saver,
  run: RunRecord,
  status: EndedRun["status"],
  error: ErrorValue | undefined,
): Promise<EndedRun | undefined> {
  const { spec } = run;
  const runs = await readRunsSinceLastEnding(saver, run);
  if (runs.length === 0) return undefined;
  return {
    reportId: hashJson([spec.runId, spec.createdAtMs], 24),
    runId: spec.runId,
    threadId: spec.threadId,
    status,
    graph: currentGraph(run),
    owner: ownerOf(spec),
    ...(error && { error: fromRunErrorValue(error) }),
    usage: await readUnreportedUsage(saver, runs),
    ...(spec.residency && { residency: spec.residency }),
    ...(spec.parent && { parentRunId: spec.parent.runId }),
    ...(await readUnhandledSignals(saver, run)),
  };
}

/** Returns none if the run ends nothing: a state update, a rejected answer, an overtaken wake run or a second cancellation. */
async function readRunsSinceLastEnding(saver: Saver, run: RunRecord): Promise<readonly RunRecord[]> {
  if (run.spec.kind === "input" && !linkKindOf(run.spec)) return [run];
  const chain = await readChain(saver, run);
  const earlier = chain.filter(({ ticket }) => ticket < run.ticket);
  const isRepeated = linkKindOf(run.spec) === "wake" && earlier.at(-1)?.state.status === "cancelled";
  if (chain.length === 0 || isRepeated) return [];
  return [...sinceLastEnding(earlier), run];
}
