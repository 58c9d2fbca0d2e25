/** Gives the calls of one function in an old step the slots that they had. It halts before a call that the records do not identify. */

import type { AgentmaticError } from "../../../errors.ts";
import type { Child, ChildLogState } from "../../../storage/waits/children/child-log-state.ts";
import type { Slot } from "../../records/calls/slot.ts";
import { type CallFields, hashArguments } from "../../records/calls/stored-call.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import type { CallLog } from "../identity/call-log.ts";
import type { Claim } from "../identity/call-names.ts";
import type { CallKind, CallRequest, Outcome } from "../identity/call-request.ts";
import { locateInterrupt, resolveInterruptId } from "../identity/interrupt-ids.ts";
import { describeCall, patchOrRollBack, refusal } from "../identity/problems.ts";
import { buildInputFields, checkRetriedInput } from "../identity/retried-calls.ts";
import {
  hasTaskWithoutTurn,
  type LateCall,
  type OldRecord,
  OldRecords,
  startedSuffix,
  subgraphSequence,
} from "./old-records.ts";
import { childKeyOf, contentOf, labelOf, replacementKeyOf } from "./old-slots.ts";

/** The name of the task that stores the result of a tool's approval function. */
const approvalTask = "approval";

export class OldCalls {
  readonly #attempt: TaskAttempt;
  readonly #log: CallLog;
  readonly #records: OldRecords;
  readonly #storeBeforeEnd: (write: Promise<unknown>) => void;
  readonly #unclaimedLateCalls: Set<LateCall>;
  /** Each kind of call had its own positions. */
  readonly #nextPositions: Record<CallKind, number> = { task: 0, subgraph: 0, wait: 0 };
  readonly #counts: Map<string, number> = new Map();
  readonly #claimed: Set<string> = new Set();
  #hasFailedCall = false;
  /** Whether another outcome was ready when the function got its latest one. */
  #hadRivals = false;

  constructor(attempt: TaskAttempt, log: CallLog, storeBeforeEnd: (write: Promise<unknown>) => void) {
    this.#attempt = attempt;
    this.#log = log;
    this.#records = new OldRecords(attempt);
    this.#storeBeforeEnd = storeBeforeEnd;
    this.#unclaimedLateCalls = new Set(this.#records.lateCalls);
    if (this.#hasApprovalTask) this.#nextPositions.task = 1;
  }

  claim(request: CallRequest): Claim | AgentmaticError {
    if (this.#records.isUnreadable)
      return unidentifiedCall(request, "a cache, a race, a retry or a refused deploy has moved its function's calls");
    if (request.series) return this.#claimChildCall(request);
    const key = this.#nextKey(request);
    const oldSlot = request.id === undefined ? this.#takePosition(request, key) : this.#takeLabel(request, request.id);
    if (oldSlot instanceof Error) return oldSlot;
    const slot = request.kind === "task" ? this.#skipOtherCalls(request, oldSlot) : this.#slotOf(request.kind, oldSlot);
    if (this.#claimed.has(slot) && request.id !== undefined)
      return refusal("replay-duplicate-id", `${describeCall(request)} was already called with this id. Use a new id.`);
    const signatureSlot = request.kind === "task" ? slot + startedSuffix : `${subgraphSequence}/${oldSlot}`;
    const outcome = this.#records.find(slot);
    const record = outcome ?? (request.kind === "wait" ? undefined : this.#records.find(signatureSlot));
    const doubt =
      this.#findConflict(request, slot, record) ??
      (typeof oldSlot === "number" ? this.#findDoubt(request, oldSlot, record, key) : undefined);
    if (doubt) return unidentifiedCall(request, doubt);
    const fields = this.#checkInput(request, slot);
    if (fields instanceof Error) return fields;
    this.#claimed.add(slot);
    if (key && !record && typeof oldSlot === "number") this.#saveKey(signatureSlot, request.name, key);
    // The order omits outcomes that had no rival. They follow it, in the order of their calls.
    const seq = this.#findSeq(request, oldSlot) ?? (outcome && -1 / this.#claimed.size);
    return { slot, fields, old: { slot: request.kind === "task" ? slot : oldSlot, seq } };
  }

  /** Call this when the function gets an outcome. */
  onOutcome(outcome: Outcome, hasRivals: boolean): void {
    this.#hasFailedCall ||= "thrown" in outcome;
    this.#hadRivals = hasRivals;
  }

  seqOfChild({ start, end }: Child): number | undefined {
    return end && this.#records.order.get(`child#${start.key.slice(-12)}`);
  }

  get #toolCall(): TaskAttempt["toolCall"] {
    return (this.#attempt.options.whole ?? this.#attempt).toolCall;
  }

  /** A tool's approval function was its first task. */
  get #hasApprovalTask(): boolean {
    return this.#toolCall !== undefined && this.#records.find("0")?.name === approvalTask;
  }

  /** Returns the `OldRecord.key` that the call would have. */
  #nextKey(request: CallRequest): string | undefined {
    if (request.kind === "wait" || request.id !== undefined) return undefined;
    const { taskId } = this.#attempt;
    const content = contentOf(request.kind === "task" ? taskId : `${taskId}/${subgraphSequence}`, request);
    return content && `${content}.${this.#count(content)}`;
  }

  #takeLabel(request: CallRequest, id: string): Slot | AgentmaticError {
    const label = labelOf(request, id);
    if (request.kind !== "task" || this.#records.find(label)) return label;
    if (request.name === approvalTask && !this.#attempt.options.whole && this.#hasApprovalTask) return 0;
    const next = this.#records.find(String(this.#nextPositions.task));
    if (next?.name !== request.name || next.seq !== undefined) return label;
    const text = `${describeCall(request)} was made without an id on this thread, and would run again with one. ${patchOrRollBack}`;
    return refusal("replay-id-added", text);
  }

  /** Takes the position that is stored for the call's arguments, or else its entry among the late calls, or else the next position. */
  #takePosition(request: CallRequest, key: string | undefined): Slot | AgentmaticError {
    const { kind, name, width = 1 } = request;
    const positions = this.#nextPositions;
    const stored = key === undefined ? undefined : this.#records.positionByKey.get(key);
    if (stored !== undefined) return stored;
    const content = contentOf(this.#attempt.taskId, request);
    const namesakes = [...this.#unclaimedLateCalls].filter((call) => call.kind === kind && call.name === name);
    const late = namesakes.find((call) => call.content === content);
    if (late) {
      this.#unclaimedLateCalls.delete(late);
      return late.slot;
    }
    if (this.#toolCall?.hasFirstApproval) positions.wait ||= 1;
    while (this.#claimed.has(this.#slotOf(kind, positions[kind]))) positions[kind]++;
    const isStoredTask = kind === "task" && this.#records.find(String(positions.task)) !== undefined;
    if (namesakes.length > 0 && !content && !isStoredTask)
      return unidentifiedCall(request, "another branch made a call of that name while an interrupt was open");
    positions[kind] += width;
    return positions[kind] - width;
  }

  /** Returns the slot of a call's record. That of a subgraph is the one under which its caught failure was stored. */
  #slotOf(kind: CallKind, oldSlot: Slot): string {
    if (kind === "task") return String(oldSlot);
    return kind === "wait" ? `w${oldSlot}` : `g${this.#attempt.positionOf(oldSlot)}`;
  }

  /** A task made way for a call in a `catch` block whose failure has not recurred. */
  #skipOtherCalls({ name }: CallRequest, position: Slot): string {
    const isOtherCall = (record: OldRecord | undefined) => record?.after && record.name !== name;
    let slot = String(position);
    while (!this.#hasFailedCall && isOtherCall(this.#records.find(slot))) slot += "+";
    return slot;
  }

  /** Returns the fields to store, or an error if a retry gives a finished subgraph other input. A child's key covers its input. */
  #checkInput(request: CallRequest, slot: string): CallFields | AgentmaticError {
    if (request.kind !== "subgraph" || request.id !== undefined) return {};
    const fields = buildInputFields(request, hashArguments(request.args), this.#attempt.retryCounts);
    const stored = fields.argumentHash ? this.#log.find(slot) : undefined;
    return (stored && checkRetriedInput(request, fields, stored)) ?? fields;
  }

  #findConflict({ kind, name }: CallRequest, slot: string, record: OldRecord | undefined): string | undefined {
    if (this.#claimed.has(slot)) return "another call has taken its position";
    if (record && record.name !== name) return `its position holds "${record.name}"`;
    return kind === "task" && this.#records.find(`${slot}+`)
      ? "a retry has given its position to two calls"
      : undefined;
  }

  /** Returns why the data at this position may belong to another call of the same name. */
  #findDoubt(request: CallRequest, position: number, record?: OldRecord, key?: string): string | undefined {
    const { order, predatesTurns, subgraphsAfterFailures } = this.#records;
    const followedFailure = record?.after || (request.kind === "subgraph" && subgraphsAfterFailures.includes(position));
    if (followedFailure && !this.#hasFailedCall) return "it followed a failure that has not recurred";
    if (record?.timing === "concurrent" && !(key && key === record.key))
      return "it followed plain I/O in one of several branches";
    if (record && !record.key && this.#hadRivals && predatesTurns && order.size === 0)
      return "the order of its function's branches is not stored";
    if (this.#mayHaveBorrowedPosition(request)) return "it took a position of the function whose ctx it uses";
    if (request.name === "interrupt" && this.#hasOtherAnswer(request, position))
      return "its position holds the answer to another question";
    return undefined;
  }

  /** Before 0.4, a task's call through an enclosing `ctx` took a position of that `ctx`. A subgraph with state always did. */
  #mayHaveBorrowedPosition({ contextOwner: { taskId }, sharesState }: CallRequest): boolean {
    if (taskId === this.#attempt.taskId) return false;
    const { calls, scope } = this.#attempt.options;
    if (sharesState || calls.stored(`${taskId}/borrowed-0`) || hasTaskWithoutTurn(this.#attempt, taskId)) return true;
    return [...(scope.questions ?? [])].some(([id, { signature, open }]) => {
      const hasPosition = id.startsWith(taskId) && /^\d+$/.test(id.slice(taskId.length + 1));
      return hasPosition && open && !signature && !scope.approvals?.get(id);
    });
  }

  /** Whether this position's answer was given to another question, while this question is stored at another position. */
  #hasOtherAnswer(request: CallRequest, position: number): boolean {
    const attempt = this.#attempt;
    const { questions, resumeValues } = attempt.options.scope;
    const id = resolveInterruptId(locateInterrupt(request, attempt, position));
    if (!resumeValues.has(id)) return false;
    const hashOf = (each: string) => {
      const { signature, open } = questions!.get(each) ?? {};
      return signature?.hash ?? (open && hashArguments([open.value]));
    };
    const [asked, answered] = [hashArguments(request.args), hashOf(id)];
    // Before 0.4, an answer had no hash, and the question of a finished task, which a replay skips, may have had this position.
    const mayFollowSkippedTask = this.#records.predatesTurns && this.#claimed.has("0");
    if (answered === asked || (!answered && !mayFollowSkippedTask)) return false;
    return [...questions!].some(
      ([other, { signature }]) =>
        other.startsWith(`${request.contextOwner.taskId}!`) && hashOf(other) === asked && (answered || !signature),
    );
  }

  /** Plain I/O can reorder a new call too, so a later replay must find its position by its arguments. */
  #saveKey(slot: string, name: string, key: string): void {
    const { calls, task, scope } = this.#attempt.options;
    if (!scope.journal.persists || scope.dryRun) return;
    const record = { id: `${this.#attempt.taskId}/${slot}`, name, result: null, key };
    this.#storeBeforeEnd(calls.save(`${task.path}/started`, [record]));
  }

  /** The order numbers the waits without the questions, although both shared their positions. */
  #findSeq({ kind, name }: CallRequest, oldSlot: Slot): number | undefined {
    if (typeof oldSlot === "string") return this.#records.order.get(`${kind}:${oldSlot}`);
    if (name === "interrupt" && kind === "wait") return undefined;
    return this.#records.order.get(kind + (kind === "wait" ? this.#count(kind) : oldSlot));
  }

  #claimChildCall(request: CallRequest): Claim {
    const { key, isNumbered } = childKeyOf(this.#attempt, request);
    const oldSlot = isNumbered ? `${key}.${this.#count(key)}` : key;
    // A wait holds back all outcomes until its child is found, and with it its place in the order.
    const seq = request.name === "runChild" || request.name === "waitForChild" ? Number.NEGATIVE_INFINITY : undefined;
    return { slot: `c${request.name}-${oldSlot}`, fields: {}, old: { slot: oldSlot, seq } };
  }

  /** Returns how often this has been counted before. */
  #count(what: string): number {
    const count = this.#counts.get(what) ?? 0;
    this.#counts.set(what, count + 1);
    return count;
  }
}

/** Throws if the call may mean another child than the one with its key. */
export function checkOldChild(request: CallRequest, key: string, log: ChildLogState): void {
  if (log.byKey.has(replacementKeyOf(key))) throw unidentifiedCall(request, "a retry has replaced that child");
}

function unidentifiedCall(request: CallRequest, reason: string): AgentmaticError {
  const { runId } = request.contextOwner.options.scope;
  const text = `A release before 0.7 began this step, and its records do not show whether it has made ${describeCall(request)}: ${reason}. Nothing is lost. Cancel the run, or preview and restart the step with "agentmatic runs retry ${runId} --restart-step".`;
  return refusal("replay-mode-changed", text, { oldStep: true });
}
