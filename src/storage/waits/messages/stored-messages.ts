/** The stored form of the messages to a thread: signals, resumes such as answers, and lingering tasks (P38). */

import type { ErrorValue } from "../../../errors.ts";
import { zoned, zoneOf } from "../../../run/ids.ts";
import { type Owner, tenantOf } from "../../../run/owner.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import type { RunOptions } from "../../../run/request/run-options.ts";
import { noteOf, type RunNote, type RunRecord, type RunSpec } from "../../../run/run-record.ts";
import type { BoundRequest } from "../../../run/runner-interface.ts";
import type { Mail } from "../../../run/store/thread-claim-types.ts";
import { decodeValue, encodeValue } from "../../checkpoint/codec/state-codec.ts";
import type { RunFinish, Saver } from "../../checkpoint/saver.ts";

/** The owner is the sender, by whom erasure finds a signal to a thread that never started. */
export interface StoredSignal extends Owner {
  readonly type: "signal";
  /**
   * Unique among the thread's signals. The wait that takes the signal stores it, so that no later attempt delivers it again. If the
   * sender has chosen an idempotency key, it begins with the message's key, which an import thus finds in the history.
   */
  readonly id: string;
  readonly name: string;
  readonly payload: unknown;
  readonly sentAtMs: number;
  /** The run that it is for, if it was sent through a handle. Any run of the thread may take other signals. */
  readonly runId?: string;
  /** Set once it has failed the schema of a wait. No other wait takes it, and it stays only to be reported as unhandled. */
  readonly isDiscarded?: true;
  /** Present if the signal has joined a key's run. It starts a new run if that one succeeds without taking the signal. */
  readonly submission?: SignalSubmission;
}

/** What a signal keeps of its request. `threadId` is the key's address. */
export type SignalSubmission = RunOptions &
  Pick<BoundRequest, "threadId" | "input" | "settings" | "context" | "within">;

/** A caller's request to continue a run: an answer, a `Command`, `invoke(null)`, or a retry with options. An attempt applies at most one. */
export interface StoredResume extends Pick<RunSpec, "runId" | "input" | "trace" | "fromCheckpointId"> {
  readonly type: "resume";
  /** The `runId` of the caller's request. The values that it delivers are stored under this ID. */
  readonly id: string;
  /** How to read `input`. A hosted LangGraph.js graph's resume can have the kind `input`, and so can the restart of a run. */
  readonly kind: "resume" | "input";
  readonly sentAtMs: number;
  /** The thread's checkpoint when the resume was accepted. Absent for an answer that was sent ahead of its question. */
  readonly checkpointId?: string;
  /** The IDs of the interrupts that it answers. It is refused unless all of them are still open. */
  readonly questions?: readonly string[];
  /** Set if the resume has an alias and its run was busy, so that only the run can tell where the resume begins. */
  readonly isQueued?: true;
  /** Present if the resume changes the run's options. Once it is accepted, these replace all of them. */
  readonly options?: ResumeOptions;
  /** Present for an answer. Once it is accepted, this becomes the `answer` of the run's note. */
  readonly answer?: RunNote["answer"];
  /** Present if the resume reopens the run: how the run had ended. It ends so again if the resume is refused. */
  readonly ending?: Pick<RunFinish, "status" | "outcome">;
}

/** The fields of a run's spec that a resume can replace. Its metadata stays, because users find the run by that. */
export const resumeOptionNames = [
  "key",
  "priority",
  "maxSteps",
  "maxAttempts",
  "deadlineMs",
  "webhook",
  "settings",
  "streams",
  "correlationId",
] as const;

export type ResumeOptions = Pick<RunSpec, (typeof resumeOptionNames)[number]>;

/** Encoded like the task's own record. */
export type TaskOutcome = { readonly result: Uint8Array } | { readonly failure: Uint8Array };

/** The loser of a race that goes on while its run is paused. Its process replaces the message to renew the lease or add the outcome. */
export interface StoredLingeringTask {
  readonly type: "task";
  /** The task's ID. */
  readonly id: string;
  readonly runId: string;
  /** The checkpoint at which its superstep began. */
  readonly checkpointId: string;
  readonly sentAtMs: number;
  readonly aliveUntilMs: number;
  readonly outcome?: TaskOutcome;
}

export type StoredMessage = StoredSignal | StoredResume | StoredLingeringTask;

/** A message with the key under which the store has it. */
export type Keyed<Message extends StoredMessage> = Message & { readonly key: string };

/** Every pause awaits this topic, because a `Command` can continue any of them. */
export const resumeTopic = "resume";

/** A signal's name may be personal data, and a pause is not encrypted. A collision only causes a needless wake-up. */
export function signalTopic(name: string): string {
  return hashJson(name, 8);
}

export function encodeMessage(message: StoredMessage): Uint8Array {
  return encodeValue(message, message.type === "signal" ? "payload" : "resume");
}

export function decodeMessages({ messages }: Mail): Keyed<StoredMessage>[] {
  return messages.map(({ key, data }) => ({ ...(decodeValue(data) as StoredMessage), key }));
}

/** Returns a thread's unconsumed messages, oldest first. */
export async function readMessages(saver: Saver, threadId: string): Promise<Keyed<StoredMessage>[]> {
  return decodeMessages(await saver.waits.readMail(threadId));
}

export async function readSignals(saver: Saver, threadId: string): Promise<Keyed<StoredSignal>[]> {
  return (await readMessages(saver, threadId)).filter((message) => message.type === "signal");
}

/** A run that was started for passed signals needs no note, because its ID says that it may have got several. */
export function mayPassSignals({ spec, state }: RunRecord): boolean {
  return state.status === "succeeded" && (noteOf(state).passesSignals ?? /~signal-[\da-f]{32}$/.test(spec.runId));
}

/** Returns the ID of the run to which this one passes its signals. */
export function passedRunIdOf(spec: RunSpec): string {
  const tenant = tenantOf(spec);
  const name = `~signal-${hashJson([spec.runId, spec.createdAtMs], 32)}`;
  return zoned(zoneOf(spec.runId), tenant ? `${tenant}/${name}` : name);
}

/** Returns the signals that a run has to pass to a new one, oldest first. The caller must have checked the thread's residency rule. */
export async function readSignalsToPass(saver: Saver, run: RunRecord): Promise<Keyed<StoredSignal>[]> {
  const { threadId, runId } = run.spec;
  const signals = mayPassSignals(run) ? await readSignals(saver, threadId) : [];
  return signals.filter((signal) => signal.submission && !signal.isDiscarded && (signal.runId ?? runId) === runId);
}

/** Stores a signal that has been accepted before, whatever the thread's limits. Resolves with false if its key is in use. */
export async function restoreSignal(
  saver: Saver,
  threadId: string,
  { key, ...signal }: Keyed<StoredSignal>,
): Promise<boolean> {
  const message = { threadId, key, topic: signalTopic(signal.name), data: encodeMessage(signal) };
  return !(await saver.waits.send({ ...message, atMs: signal.sentAtMs, ignoresLimits: true })).isDuplicate;
}

export async function readResumes(saver: Saver, threadId: string): Promise<Keyed<StoredResume>[]> {
  return (await readMessages(saver, threadId)).filter((message) => message.type === "resume");
}

/** Encodes the reply to a resume that its run has refused. An accepted one gets no reply. */
export function encodeRefusal(error: ErrorValue): Uint8Array {
  return encodeValue(error, "error");
}

export function decodeRefusal(reply: Uint8Array): ErrorValue {
  return decodeValue(reply) as ErrorValue;
}

/** Returns the spec with exactly these options. */
export function withOptions(spec: RunSpec, options: ResumeOptions): RunSpec {
  const kept: Partial<RunSpec> = { ...spec };
  for (const name of resumeOptionNames) delete kept[name];
  return { ...(kept as RunSpec), ...options };
}
