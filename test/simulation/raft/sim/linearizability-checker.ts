/**
 * Checks whether every operation in a history can take effect atomically between its call and its return. Uses Wing and
 * Gong's search with Lowe's memoization ("Testing for linearizability", 2017), on a linked list as in Porcupine.
 */

export interface Operation<Input, Output> {
  readonly input: Input;
  /** Undefined if there was no response. The operation may then take effect at any time after the call, or never. */
  readonly output: Output | undefined;
  /** Timestamps must be unique. */
  readonly calledAt: number;
  readonly returnedAt: number;
}

export interface Model<State, Input, Output> {
  readonly initial: State;
  /** Returns the next state, or undefined if the output is impossible. An unknown output is valid in any state. */
  step(state: State, input: Input, output: Output | undefined): State | undefined;
  /** Returns a string that uniquely identifies the state. */
  key(state: State): string;
  /** May return true only if an operation with this output never changes the state. */
  isReadOnly?(input: Input, output: Output | undefined): boolean;
}

/** The search throws beyond this limit, so that an undecided history cannot pass. */
const maxSteps = 2_000_000;

interface ListNode<Input, Output> {
  readonly operation: Operation<Input, Output>;
  readonly bit: bigint;
  /** For a call, the matching return, if any. */
  readonly end: ListNode<Input, Output> | undefined;
  readonly isCall: boolean;
  previous: ListNode<Input, Output> | undefined;
  next: ListNode<Input, Output> | undefined;
}

/**
 * Returns an operation that cannot be linearized, or undefined if the history is linearizable. Check independent
 * objects separately, because the cost grows with the number of overlapping operations.
 */
export function findViolation<State, Input, Output>(
  history: readonly Operation<Input, Output>[],
  model: Model<State, Input, Output>,
): Operation<Input, Output> | undefined {
  const first = buildList(history);
  const head = { next: first } as ListNode<Input, Output>;
  if (first) first.previous = head;
  let remaining = history.filter(({ output }) => output !== undefined).length;
  let state = model.initial;
  let done = 0n;
  let steps = 0;
  let furthest: Operation<Input, Output> | undefined;
  const seen = new Set<string>();
  const stack: { readonly call: ListNode<Input, Output>; readonly state: State }[] = [];

  let cursor = head.next;
  while (remaining > 0) {
    if (!cursor) throw new Error("The history has a return without a call.");
    if (!cursor.isCall) {
      // This operation returned before it was linearized, so the search backtracks.
      if (!furthest || cursor.operation.returnedAt > furthest.returnedAt) furthest = cursor.operation;
      let last: (typeof stack)[number] | undefined;
      // Moving a valid read later cannot help. Without this shortcut, n concurrent reads would need 2^n steps.
      do {
        last = stack.pop();
        if (!last) return furthest;
        done &= ~last.call.bit;
        relink(last.call);
        if (last.call.end) remaining++;
      } while (model.isReadOnly?.(last.call.operation.input, last.call.operation.output));
      state = last.state;
      cursor = last.call.next;
      continue;
    }
    if (++steps > maxSteps) throw new Error(`Could not check ${history.length} operations within ${maxSteps} steps.`);
    const { operation } = cursor;
    const next = model.step(state, operation.input, operation.output);
    const key = next === undefined ? "" : `${done | cursor.bit} ${model.key(next)}`;
    if (next === undefined || seen.has(key)) {
      cursor = cursor.next;
      continue;
    }
    seen.add(key);
    stack.push({ call: cursor, state });
    state = next;
    done |= cursor.bit;
    unlink(cursor);
    if (cursor.end) remaining--;
    cursor = head.next;
  }
  return undefined;
}

/** Links all calls and returns in time order. */
function buildList<Input, Output>(history: readonly Operation<Input, Output>[]): ListNode<Input, Output> | undefined {
  const marks: { readonly moment: number; readonly mark: ListNode<Input, Output> }[] = [];
  for (const [index, operation] of history.entries()) {
    const links = { operation, bit: 1n << BigInt(index), previous: undefined, next: undefined };
    const end = operation.output === undefined ? undefined : { ...links, end: undefined, isCall: false };
    marks.push({ moment: operation.calledAt, mark: { ...links, end, isCall: true } });
    if (end) marks.push({ moment: operation.returnedAt, mark: end });
  }
  marks.sort((a, b) => a.moment - b.moment);
  for (const [index, { mark }] of marks.entries()) {
    mark.previous = marks[index - 1]?.mark;
    mark.next = marks[index + 1]?.mark;
  }
  return marks[0]?.mark;
}

function unlink<Input, Output>(call: ListNode<Input, Output>): void {
  for (const mark of [call, call.end]) {
    if (!mark) continue;
    mark.previous!.next = mark.next;
    if (mark.next) mark.next.previous = mark.previous;
  }
}

function relink<Input, Output>(call: ListNode<Input, Output>): void {
  for (const mark of [call.end, call]) {
    if (!mark) continue;
    mark.previous!.next = mark;
    if (mark.next) mark.next.previous = mark;
  }
}
