/**
 * Keeps the idempotency keys and answers of a subgraph that a retry restarts. Both derive from a call's slot in the first
 * invocation, but the restart has none of that invocation's results, so its branches may continue in another order.
 *
 * A function in a subgraph therefore stores its calls when it ends, with the outermost node, whose pending writes outlive the
 * subgraph. The restart finds each call there by its arguments and by the result that it follows.
 */
import { hash } from "../../util/string-hash.ts";
import { hashArguments } from "../durable-calls/call-signature.ts";
import { plainIoTurn } from "../durable-calls/call-timing.ts";
import type { CallIdentity, Slot } from "../tasks/call-types.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import { CallSite } from "./call-site.ts";
import type { Call, CallName, ReplayProblems } from "./replay-problems.ts";
import { StoredList } from "./stored-list.ts";

interface CallPlace extends CallName {
  /** A hash of the arguments, if there are any. */
  readonly args: string;
  readonly turn: string;
  /** See `CallSite.branch`. It decides between equal calls that each follow a `Promise.all`. */
  readonly branch: string;
}

interface LoggedCall extends CallPlace {
  readonly slot: Slot;
  /** The turn that the call's result started. */
  resultTurn?: string;
}

interface CallLog {
  readonly taskId: string;
  readonly calls: readonly LoggedCall[];
}

export class RestartedCalls {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #passedTurns: Set<string> = new Set(["", plainIoTurn]);
  /** Maps the kind and slot of each call to its entry in the first invocation's log. */
  readonly #calls: Map<string, LoggedCall> = new Map();
  /** The first invocation's calls that this one has not made yet. Undefined in the first invocation. */
  readonly #unclaimed: Set<LoggedCall> | undefined;
  /** Whether the order of the calls could be another one in a restart, and has not been stored. */
  #needsLog = false;
  #hasOverlapped = false;

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#problems = problems;
    this.#attempt = attempt;
    const log = attempt.firstTaskId === attempt.taskId ? undefined : this.#logs.items.at(-1);
    if (log && log.taskId !== attempt.taskId) this.#unclaimed = new Set(log.calls);
  }

  /** Call this synchronously for every call. Returns undefined for one that its `id` identifies. */
  locate({ kind, name, id, args }: Call): CallPlace | undefined {
    const { runningChildren, timing } = this.#attempt;
    this.#hasOverlapped ||= runningChildren > 0;
    if (id !== undefined) return undefined;
    const branch = this.#mayMove(timing.turn) ? new CallSite().branch : "";
    return { kind, name, turn: timing.turn, branch, args: args.length > 0 ? hashArguments(args) : "" };
  }

  /** Call this before the call starts. */
  onCall(place: CallPlace | undefined, { owner, slot, sharedId }: CallIdentity<TaskAttempt>): void {
    const attempt = this.#attempt;
    if (!place || owner !== attempt || sharedId) return;
    const { kind, turn } = place;
    const first = this.#unclaimed ? this.#claim(this.#unclaimed, place) : { ...place, slot };
    if (first) this.#calls.set(kind + slot, first);
    if (this.#unclaimed) {
      attempt.firstSlots ??= new Map();
      attempt.firstSlots.set(kind + slot, first?.slot ?? `new-${slot}`);
      return;
    }
    this.#needsLog ||= typeof slot === "string" || (this.#calls.size > 1 && this.#mayMove(turn));
  }

  onTurn(turn: string): void {
    if (this.#unclaimed) this.#passedTurns.add(turn);
  }

  /** Notes calls that are not logged, but whose results can arrive in any order. */
  onChildren(): void {
    this.#hasOverlapped = true;
  }

  /** Returns the name that the turn of a call's result had in the first invocation. */
  onDelivered({ kind }: Call, slot: Slot, turn: string): string {
    const first = this.#calls.get(kind + slot);
    if (first && !this.#unclaimed) first.resultTurn = turn;
    return first?.resultTurn ?? turn;
  }

  /** Call this when the function has returned or failed. Its outcome waits for the write. */
  onFinished(): void {
    const { taskId, failures, isOver } = this.#attempt;
    if (!this.#needsLog || isOver) return;
    this.#needsLog = false;
    failures.waitBeforeNextCall(this.#logs.append([{ taskId, calls: [...this.#calls.values()] }]));
  }

  #mayMove(turn: string): boolean {
    return turn !== "" && (this.#hasOverlapped || this.#attempt.timing.hasPlainIo);
  }

  /** A restart may have new input, so each comparison counts only if some call passes it. */
  #claim(unclaimed: Set<LoggedCall>, place: CallPlace): LoggedCall | undefined {
    const [next] = unclaimed;
    const isNext = (["kind", "name", "args", "turn", "branch"] as const).every(
      (field) => next?.[field] === place[field],
    );
    let candidates = isNext
      ? [next!]
      : [...unclaimed].filter(({ kind, name }) => kind === place.kind && name === place.name);
    const narrow = (fits: (first: LoggedCall) => boolean) => {
      if (candidates.some(fits)) candidates = candidates.filter(fits);
    };
    for (const field of ["args", "turn", "branch"] as const) narrow((first) => first[field] === place[field]);
    narrow(({ turn }) => this.#passedTurns.has(turn));
    const [found] = candidates;
    if (candidates.some(({ turn }) => turn !== found!.turn && this.#passedTurns.has(turn)))
      this.#problems.failOrWarn("replay-order-changed", place);
    if (found) unclaimed.delete(found);
    return found;
  }

  get #logs(): StoredList<CallLog> {
    const { firstTaskId, options } = this.#attempt;
    let outermost = this.#attempt;
    while (outermost.outer) outermost = outermost.outer;
    return StoredList.open(outermost, `calls-${hash(`${firstTaskId}/${options.whole ? "part" : ""}`)}`);
  }
}
