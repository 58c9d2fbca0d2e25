/**
 * Keeps a renamed task, or one with a changed `id`, from repeating the work of a finished one. A rename and an addition look alike
 * at first: a new call, in a part of the function that has run before. So the call is held until the replay has reached the finished
 * calls that are still missing. If it does not, the run halts.
 */

import type { AgentmaticError } from "../../errors.ts";
import { limitTaskName } from "../graph/nodes/durable-task-options.ts";
import type { StoredCall } from "../records/calls/stored-call.ts";
import type { TaskAttempt } from "../scope/task-attempt.ts";
import type { Call } from "./call.ts";
import type { KernelParts } from "./dry-calls-interface.ts";
import type { CallRequest } from "./identity/call-request.ts";
import { hasLingered } from "./identity/lingered-calls.ts";
import { describeCall, refusal } from "./identity/problems.ts";
import { compareAttempts } from "./identity/retried-calls.ts";

/** How long a branch may spend in plain I/O on its way to a missing call, beyond the time that it is known to have taken. */
const maxHoldMs = 10_000;
/** How long the replay must have stood still before a look-ahead, which gives plain code `undefined` for each new result. */
const lookAheadDelayMs = 1_000;
/** The calls that only wait, and so have no work that another could repeat. */
const waitNames: ReadonlySet<string> = new Set([
  "sleep",
  "waitForSignal",
  "raceWaits",
  "waitForChild",
  "relayChildQuestions",
]);

interface Hold {
  /** The first of the held calls. */
  readonly request: CallRequest;
  readonly missing: Map<string, StoredCall>;
  readonly gate: PromiseWithResolvers<void>;
  readonly onEnd: (() => void)[];
  heldCount: number;
  /** When the replay last made progress, on the monotonic clock. */
  activeMs: number;
  hasLookedAhead: boolean;
  cancelTimer?: () => void;
}

export interface HoldListener {
  /** How many of the function's calls are running, held or about to be delivered. */
  readonly activeCallCount: () => number;
  /** See `OvertakingCalls.expectedDelayMs`. A crash leaves no record of a running task, so a replay holds it during that delay. */
  readonly expectedDelayMs: () => number;
  readonly onRelease: () => void;
}

export class ReplacedCalls {
  readonly #kernel: KernelParts;
  readonly #listener: HoldListener;
  /** The names of the calls that this attempt has made with an `id`. */
  readonly #namesWithId: Set<string> = new Set();
  /** The last sequence number before the latest wait that the function has passed. Later calls replace none of the earlier ones. */
  #passedSeq = 0;
  #hasRepeatedCall = false;
  #isCleared = false;
  #hold: Hold | undefined;

  constructor(kernel: KernelParts, listener: HoldListener) {
    this.#kernel = kernel;
    this.#listener = listener;
  }

  get isHolding(): boolean {
    return this.#hold !== undefined;
  }

  /** Call this for each call that the function makes. */
  onCall({ slot, request }: Call): void {
    if (request.id !== undefined) this.#namesWithId.add(request.name);
    const hold = this.#hold;
    if (!hold?.missing.delete(slot)) return;
    hold.activeMs = this.#nowMs;
    if (hold.missing.size === 0) this.#release();
  }

  onOutcome({ slot, request, seq }: Call): void {
    if (this.#hold) this.#hold.activeMs = this.#nowMs;
    if (isWait(request) || this.#kernel.earlierPauses.find(slot)) this.#passedSeq = Math.max(this.#passedSeq, seq!);
  }

  /** Call this when an interrupt returns its answer. */
  onAnswer(slot: string): void {
    this.#passedSeq = Math.max(this.#passedSeq, this.#kernel.earlierPauses.storedSeqAt(slot));
  }

  /**
   * Whether the outcome must wait for the hold to end. A sleep that won a race against a held task would look like that task's timeout.
   * No stored call can depend on a new wait, but one may depend on a call that runs again, as behind a limiter.
   */
  defers({ request, isReplayed }: Call): boolean {
    return this.#hold !== undefined && !isReplayed && isWait(request) && !this.#hasRepeatedCall;
  }

  /** Returns a promise if the call must wait before it executes. That rejects if the call must not execute. */
  admit({ slot, request }: Call): Promise<void> | undefined {
    const { attempt, log, earlierPauses, position } = this.#kernel;
    if (this.#isCleared || (!this.#hold && log.unclaimedBySlot.size === 0)) return undefined;
    if (isWait(request) || request.isLibraryCall || isListedAsAdded(attempt, request)) return undefined;
    if (earlierPauses.find(slot) || log.wasAttempted(slot) || hasLingered(log, slot)) {
      this.#hasRepeatedCall = true;
      return undefined;
    }
    if (!this.#hold) {
      const missing = position.isInPast ? [...log.unclaimedBySlot].filter(([, call]) => this.#isMissing(call)) : [];
      if (missing.length === 0) return undefined;
      this.#startHold(request, new Map(missing));
    }
    this.#hold!.heldCount++;
    return this.#hold!.gate.promise;
  }

  /** Ends the hold without starting its calls, which then throw `error`. */
  cancel(error: unknown): void {
    this.#endHold()?.reject(error);
  }

  #isMissing({ name, seq = 0, retryCounts, isLibraryCall }: StoredCall): boolean {
    const { attempt } = this.#kernel;
    // A tool skips its approval function once it has asked. Release 0.6 did not mark that record.
    const isApproval = name === "approval" && (attempt.options.whole ?? attempt).toolCall !== undefined;
    if (seq <= this.#passedSeq || isLibraryCall || isApproval || waitNames.has(name)) return false;
    // A retry may take another path. After a pause the count starts again, so an `id` from `ctx.retryAttempt` may also lie ahead.
    const order = compareAttempts(retryCounts, attempt.retryCounts);
    return order === 0 || (order > 0 && !this.#namesWithId.has(name));
  }

  #startHold(request: CallRequest, missing: Hold["missing"]): void {
    const { attempt } = this.#kernel;
    const { signal } = attempt;
    const onAbort = () => this.cancel(signal.reason);
    const onEnd = [() => signal.removeEventListener("abort", onAbort)];
    signal.addEventListener("abort", onAbort);
    // A timeout would turn the hold into a failure, and so into a cleanup, or into a retry that repeats the work.
    for (let each: TaskAttempt | undefined = attempt; each; each = each.outer)
      if (each.timeout?.pause) onEnd.push(each.timeout.pause());
    const gate = Promise.withResolvers<void>();
    this.#hold = { request, missing, gate, onEnd, heldCount: 0, activeMs: this.#nowMs, hasLookedAhead: false };
    this.#watch(this.#hold);
  }

  #watch(hold: Hold): void {
    const { attempt } = this.#kernel;
    const { ports, deadlineMs = Number.POSITIVE_INFINITY, lookAhead } = attempt.options.scope;
    if (this.#listener.activeCallCount() > hold.heldCount && this.#hasRepeatedCall) hold.activeMs = this.#nowMs;
    const idleMs = this.#nowMs - hold.activeMs;
    const limitMs = maxHoldMs + this.#listener.expectedDelayMs();
    // The run's deadline cannot be paused, so the halt must come first.
    const leftMs = Math.min(limitMs - idleMs, deadlineMs - this.#nowMs - lookAheadDelayMs / 10);
    if (leftMs <= 0 && hold.heldCount > 0) {
      this.cancel(replacedError(hold));
      return;
    }
    if (idleMs >= lookAheadDelayMs && !hold.hasLookedAhead && isWorkflowBody(attempt)) {
      hold.hasLookedAhead = true;
      void lookAhead?.(new Set(hold.missing.keys())).then((hasReachedAll) => {
        if (!hasReachedAll || this.#hold !== hold) return;
        this.#isCleared = true;
        this.#release();
      });
    }
    hold.cancelTimer = ports.timers.after(Math.max(0, Math.min(leftMs, lookAheadDelayMs)), () => this.#watch(hold));
  }

  #release(): void {
    this.#endHold()?.resolve();
  }

  #endHold(): Hold["gate"] | undefined {
    const hold = this.#hold;
    if (!hold) return undefined;
    this.#hold = undefined;
    hold.cancelTimer?.();
    for (const end of hold.onEnd) end();
    this.#listener.onRelease();
    return hold.gate;
  }

  get #nowMs(): number {
    return this.#kernel.attempt.options.scope.ports.clock.monotonicMs();
  }
}

/** Whether a graph around the call lists it in `addedTasks`. */
export function isListedAsAdded(attempt: TaskAttempt, request: CallRequest): boolean {
  const listed = describeAddedCall(request).name;
  if (listed === limitTaskName) return true;
  for (let each: TaskAttempt | undefined = attempt; each; each = each.outer)
    if (each.options.location.plan.addedTasks?.has(listed)) return true;
  return false;
}

/** Returns how messages describe a new call, and the name that `addedTasks` lists for it. A call that starts a run has that of its graph. */
export function describeAddedCall(request: CallRequest): { readonly text: string; readonly name: string } {
  const [kind, graph = ""] = request.series ?? [];
  if (kind === "child") return { text: `child "${graph}"`, name: graph };
  if (kind === "submit") return { text: `submit of "${graph}"`, name: graph };
  return { text: describeCall(request), name: request.name };
}

function isWait({ kind, name }: CallRequest): boolean {
  return kind === "wait" && waitNames.has(name);
}

/** Only there must all effects be in tasks. A node, task, tool or turn may have others, which a look-ahead would execute. */
function isWorkflowBody({ outer, options: { location } }: TaskAttempt): boolean {
  return !outer && location.plan.functional === true && !location.plan.isTurn;
}

function replacedError({ request, missing }: Hold): AgentmaticError {
  const [finished] = missing.values();
  const { text: call, name } = describeAddedCall(request);
  const text = `${call} has not run yet, and the code has not reached the finished call "${finished!.name}". If it replaces that call, its work would be done twice: put the change behind ctx.patched() or roll back. If it is an addition, or that call was removed, set addedTasks: [${JSON.stringify(name)}]. Nothing is lost, and a retry then continues the run.`;
  return refusal("replay-call-replaced", text);
}
