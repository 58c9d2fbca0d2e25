/** Decides how a failed run is retried or restarted without an operator's choice of a task. The caller must have checked residency. */

import { describeUnknownOutcomes } from "../../../run/api/repair/describe-retry-preview.ts";
import type { RepairOptions, RepairPreview } from "../../../run/api/repair-api.ts";
import type { DiscardedCall } from "../../../run/api/retry-api.ts";
import { refuseAfterCleanup, refuseRetry } from "../../../run/errors/retry-refusals.ts";
import { keyPlaceOf } from "../../../run/run-places.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { CommitReader } from "../../../storage/checkpoint/read/commit-reader.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import { readLaterRuns } from "../../../storage/waits/lines/read-later-runs.ts";
import type { RetryPlan } from "../../../storage/waits/resumes/retry-run.ts";
import { isFailureReplaced } from "../../../storage/waits/thread-runs/is-failure-replaced.ts";
import { START } from "../../graph/execution-plan.ts";
import { findFailedCall, selectCall } from "./find-failed-call.ts";
import { listStepCalls, type StepCall } from "./list-step-calls.ts";
import { type Discards, listUnknownOutcomes } from "./list-unknown-outcomes.ts";
import { planRetry } from "./plan-retry.ts";
import {
  checkChildrenOfSubgraphs,
  describeCleanup,
  isWorkflowStep,
  planRetryFrom,
  type RetryStore,
  readFailedStep,
  retryIdOf,
} from "./prepare-retry.ts";

export interface RepairPlan extends Pick<RepairPreview, "effects" | "discardsWork"> {
  readonly retry: RetryPlan;
  readonly discards: Discards;
}

const maxListedNames = 8;

/** Throws a retry's refusal if the run cannot be repaired in this way. */
export async function planRepair(store: RetryStore, run: RunRecord, options: RepairOptions): Promise<RepairPlan> {
  const { saver, ports } = store;
  const replaced = () => refuseRetry("replaced", "newer input for its thread or key has replaced it");
  if (await isFailureReplaced(saver, run)) throw replaced();
  const step = await readFailedStep(saver, run);
  const place = keyPlaceOf(run);
  const later = place && (await readLaterRuns(saver, ports, run, place));
  if (later?.isSuperseded) throw replaced();
  const calls = step ? await listStepCalls(saver, step) : new Map<string, StepCall>();
  const plan = await (options.action === "restart"
    ? planRestart(saver, run, step, [...calls.values()])
    : planContinuation(store, run, step, calls, options));
  const unknown = describeUnknownOutcomes(await listUnknownOutcomes(store, run, step, plan.discards));
  if (unknown && !options.repeatUnknown) {
    const fix = "Check that. To start it again, pass repeatUnknown: true, or --repeat-unknown";
    throw refuseRetry("outcome-unknown", `${unknown}. ${fix}`);
  }
  const warnings = [
    ...(unknown ? [`Starts a task a second time: ${unknown}.`] : []),
    ...(later?.hasSucceeded ? ["Later runs of its key have ended, so its effects come after theirs."] : []),
  ];
  return { ...plan, effects: [...plan.effects, ...warnings] };
}

async function planContinuation(
  store: RetryStore,
  run: RunRecord,
  step: StoredCheckpoint | undefined,
  calls: ReadonlyMap<string, StepCall>,
  options: RepairOptions,
): Promise<RepairPlan> {
  const { saver } = store;
  const cleanup = await describeCleanup(store, run, step);
  if (cleanup && !options.afterCleanup) throw refuseAfterCleanup(cleanup);
  const notes = cleanup ? ["The cleanup handler has run. A retry does not take back what it has released."] : [];
  const failed = findFailedCall(run, calls);
  if (!step || !failed) {
    const open = [...calls.values()].filter(({ status, finalFailure }) => status === "failed" && !finalFailure);
    const effects = ["Continues where it stopped, and keeps its finished work.", ...list("Runs again", open), ...notes];
    return { retry: { continuesHead: step !== undefined }, effects, discardsWork: false, discards: "none" };
  }
  if (!isWorkflowStep(step))
    throw refuseRetry("not-a-workflow", `a retry can only replay the failure of "${failed.name}". Restart the run`);
  const choice = { from: selectCall(calls, failed), siblings: options.siblings ?? "keep", rerunsFailures: true };
  const { discarded, moved, cleared, unclearSiblingCount } = await planRetry(saver, run, step, choice);
  await checkChildrenOfSubgraphs(store, run, step, moved);
  if (unclearSiblingCount > 0 && !options.siblings) {
    const text = `finished calls without an id followed "${failed.name}", and may not depend on it. Set siblings to "keep" or "rerun"`;
    throw refuseRetry("needs-siblings", text);
  }
  return {
    retry: planRetryFrom(run, step, choice),
    effects: [...describeDiscarded(discarded), ...notes],
    discardsWork: moved.includes(failed) || discarded.some(isFinished),
    discards: { moved, cleared },
  };
}

function describeDiscarded(discarded: readonly DiscardedCall[]): string[] {
  return [
    ...list(
      "Runs again",
      discarded.filter((call) => !call.newKey),
    ),
    ...list(
      "Runs again from its beginning, with a new idempotency key",
      discarded.filter((call) => call.newKey && !isFinished(call)),
    ),
    ...list(
      "Finished work that is discarded",
      discarded.filter((call) => call.newKey && isFinished(call)),
      " It is not undone. If it undid an earlier task, restart the run instead.",
    ),
  ];
}

async function planRestart(
  saver: Saver,
  run: RunRecord,
  step: StoredCheckpoint | undefined,
  calls: readonly StepCall[],
): Promise<RepairPlan> {
  if (run.spec.kind !== "input")
    throw refuseRetry("no-input", "it has no stored input to start from. Retry it, or start a new run");
  const signals = calls.flatMap(({ signal }) => (signal ? [{ name: signal }] : []));
  const effects = [
    "Starts again from its input. Every step gets a new idempotency key, and nothing is undone.",
    ...list("Finished work that runs again", calls.filter(isFinished)),
    ...list("Signals that must be sent again", signals),
  ];
  if (!step) return { retry: { continuesHead: false }, effects, discardsWork: false, discards: "all" };
  return { retry: await startFromInput(saver, run, step), effects, discardsWork: true, discards: "all" };
}

/** A graph merges input into its state, so it returns to the state before the run. */
async function startFromInput(saver: Saver, run: RunRecord, step: StoredCheckpoint): Promise<RetryPlan> {
  const { spec, state } = run;
  const fresh = { id: retryIdOf(run, {}), kind: "input", input: spec.input } as const;
  if (START in step.checkpoint.values) return { continuesHead: true, instruction: fresh };
  if (state.base && (await saver.get(spec.threadId, "", state.base)))
    return { continuesHead: true, instruction: { ...fresh, fromCheckpointId: state.base } };
  const input = state.base ? undefined : await readFirstCheckpoint(saver, spec.threadId);
  if (!input || decodeBody(input.checkpoint).source !== "input")
    throw refuseRetry("no-input", "its first checkpoint is no longer stored. Retry it, or start a new run");
  const { checkpointId: fromCheckpointId } = input.checkpoint;
  // A run that starts from the current checkpoint would keep the results of its calls.
  if (fromCheckpointId === step.checkpoint.checkpointId) return planRetryFrom(run, step, { from: { name: START } });
  const instruction = { ...fresh, kind: "resume", input: encodeValue({ kind: "none" }), fromCheckpointId } as const;
  return { continuesHead: true, instruction };
}

async function readFirstCheckpoint(saver: Saver, threadId: string): Promise<StoredCheckpoint | undefined> {
  for await (const { checkpoint } of new CommitReader(saver, threadId, 0).read())
    if (checkpoint.ns === "") return await saver.get(threadId, "", checkpoint.checkpointId);
  return undefined;
}

function isFinished({ status }: Pick<DiscardedCall, "status">): boolean {
  return status === "finished" || status === "answered";
}

function list(label: string, calls: readonly { readonly name?: string | undefined }[], advice = ""): string[] {
  const names = [
    ...new Set(calls.map(({ name }) => (name ? `"${name}"` : "an agent, workflow, graph or child run"))),
  ].sort();
  const more = names.length > maxListedNames ? " and others" : "";
  return names.length > 0 ? [`${label}: ${names.slice(0, maxListedNames).join(", ")}${more}.${advice}`] : [];
}
