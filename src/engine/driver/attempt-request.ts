/** Decides what an attempt has to apply: the run's own input, a resume from its mailbox, or nothing. */

import { errorValue } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { isRepeatedAttempt, noteOf, type RunNote, type RunRecord, type RunState } from "../../run/run-record.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import { decodeBody } from "../../storage/checkpoint/format/checkpoint-body.ts";
import { pendingInterrupts } from "../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { readPublishedDetails } from "../../storage/checkpoint/format/hosted-graph-checkpoint-copy.ts";
import type { Claim, Saver, StoredCheckpoint } from "../../storage/checkpoint/saver.ts";
import { encodeRefusal, type Keyed, type StoredResume } from "../../storage/waits/messages/stored-messages.ts";
import { staleAnswerError } from "../../storage/waits/resumes/refused-answers.ts";
import { readLastCheckpoint } from "../../storage/waits/resumes/retry-run.ts";
import { callStore } from "../journal/infrastructure-error.ts";
import type { AttemptRequest } from "../scope/runtime-context.ts";
import type { Mailbox } from "./waits/mailbox.ts";

export interface Assignment {
  readonly request: AttemptRequest;
  readonly input: Uint8Array;
  /** Present if the request's source is a message. */
  readonly resume?: Keyed<StoredResume>;
}

const noAnswers = encodeValue({ answers: { kind: "none" } });

/** Returns the assignment of a run that has never been woken. */
export function assignSubmission({ record: { spec, state }, head }: Claim): Assignment {
  const { runId: id, kind, input } = spec;
  const atMs = state.woken?.atMs ?? spec.createdAtMs;
  return { request: { id, kind, atMs, source: "submission", isApplied: head.runId === id }, input };
}

/** Returns the assignment of a run that has been woken. Throws `InfrastructureError`. */
export async function assignAfterWakeUp(
  saver: Saver,
  claim: Claim,
  mailbox: Mailbox,
  ports: Ports,
): Promise<Assignment> {
  const { record, head } = claim;
  const { spec, state } = record;
  await mailbox.load();
  if (isReopening(state)) await refuseOutdatedResumes(saver, mailbox, record, ports);
  const resume = state.cancelRequested ? undefined : await selectResume(saver, mailbox.resumes, claim, ports);
  const hasApplied = () => callStore(ports, () => hasAppliedInput(saver, record));
  if (isReopening(state) && head.runId !== spec.runId && !resume?.questions?.length && !(await hasApplied())) {
    if (resume) mailbox.consume(resume.key);
    return assignSubmission(claim);
  }
  if (!resume) {
    const isApplied = isRepeatedAttempt(state) && head.runId === spec.runId;
    const request = { id: spec.runId, kind: "resume", atMs: state.woken!.atMs, source: "wake-up", isApplied } as const;
    return { request, input: noAnswers };
  }
  await mailbox.checkRuleIsCurrent();
  mailbox.consume(resume.key);
  const { id, kind, sentAtMs: atMs, input, answer } = resume;
  return { request: { id, kind, atMs, source: "message", isApplied: false, answer }, input, resume };
}

/** Whether the run's latest wake-up has continued it after it had failed or was cancelled. */
export function isReopening(state: RunState): boolean {
  return state.woken !== undefined && noteOf(state).reopened?.attempt === state.woken.attempt;
}

/** Whether the run's latest wake-up was a retry without options. */
export function isPlainRetry(state: RunState): boolean {
  return isReopening(state) && noteOf(state).reopened!.messageKey === undefined;
}

/** Whether the run has written this checkpoint since its latest wake-up. One from before release 0.9 does not say. */
export function isAfterWakeUp({ checkpoint }: StoredCheckpoint, { spec, state }: RunRecord): boolean {
  if (checkpoint.runId === spec.runId) return decodeBody(checkpoint).wakeUp === state.woken?.attempt;
  return isRepeatedAttempt(state) && checkpoint.runId === noteOf(state).formerRecords?.at(-1)?.runId;
}

/** Returns the latest answer or retry. `resume` is the one that this attempt applies, which the record does not show yet. */
export function findLatestResume({ spec, state }: RunRecord, resume: StoredResume | undefined): RunNote["resumed"] {
  if (resume) return { id: resume.id, attempt: state.woken!.attempt };
  const { resumed, reopened } = noteOf(state);
  if (!reopened || (resumed && resumed.attempt >= reopened.attempt)) return resumed;
  return { id: `${spec.runId}~retry${reopened.count}`, attempt: reopened.attempt };
}

/**
 * A reopened run ignores the resumes from before it ended, and those whose senders died before they could reopen it. Only the plain
 * retry of a failure still applies an accepted answer whose questions are open.
 */
async function refuseOutdatedResumes(saver: Saver, mailbox: Mailbox, run: RunRecord, ports: Ports): Promise<void> {
  const { atMs, messageKey, ended } = noteOf(run.state).reopened!;
  const earlier = mailbox.resumes.filter(({ key, sentAtMs }) => sentAtMs <= atMs && key !== messageKey);
  const mayApply = earlier.length > 0 && isPlainRetry(run.state) && ended.status !== "cancelled";
  const head = mayApply ? await readHead(saver, run, ports) : undefined;
  const open = new Set(head && pendingInterrupts(head).map(({ id }) => id));
  for (const { key, questions, ending } of earlier)
    if (ending || !questions?.length || !questions.every((id) => open.has(id)))
      mailbox.consume(key, encodeRefusal(errorValue(staleAnswerError())));
}

/** After a hand-off the run may be past its pause. A resume for another checkpoint then stays until the next pause. */
async function selectResume(
  saver: Saver,
  [oldest]: readonly Keyed<StoredResume>[],
  { record, head }: Claim,
  ports: Ports,
): Promise<Keyed<StoredResume> | undefined> {
  const { state } = record;
  if (!oldest || !isRepeatedAttempt(state)) return oldest;
  const isAtPause = oldest.checkpointId === head.checkpointId || head.runId !== oldest.runId;
  if (isAtPause || oldest.key === noteOf(state).reopened?.messageKey) return oldest;
  const stored = await readHead(saver, record, ports);
  if (!stored) return undefined;
  // A hosted graph adopts what its checkpointer has stored meanwhile before it applies the resume.
  const hosted = readPublishedDetails(stored.checkpoint);
  return (hosted ? hosted.adopted : !isAfterWakeUp(stored, record)) ? oldest : undefined;
}

function readHead(saver: Saver, { spec }: RunRecord, ports: Ports): Promise<StoredCheckpoint | undefined> {
  return callStore(ports, () => saver.get(spec.threadId, ""));
}

async function hasAppliedInput(saver: Saver, run: RunRecord): Promise<boolean> {
  const { kind, fromCheckpointId } = run.spec;
  // A resume that is no fork delivers its values once, however often it is applied.
  if (kind === "resume" && fromCheckpointId === undefined) return noteOf(run.state).resumed !== undefined;
  return (await readLastCheckpoint(saver, run)) !== undefined;
}
