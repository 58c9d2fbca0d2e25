/** Reads what positional replay, in releases 0.1 to 0.6, stored about the calls of one function. */

import type { Slot } from "../../records/calls/slot.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import type { CallKind } from "../identity/call-request.ts";

/** A task's result or caught failure, or the signature of a call that had started. */
export interface OldRecord {
  readonly name: string;
  readonly result?: unknown;
  /** The call's content (see `contentOf`), and its number among equal calls. */
  readonly key?: string;
  /** `concurrent` if the call followed plain I/O while another was running. */
  readonly timing?: string;
  /** Present if a failure had come before the call. */
  readonly after?: unknown;
  /** The outcome that the function was reacting to. Absent before 0.4. */
  readonly turn?: string;
  /** Present instead if named replay has stored the record. */
  readonly seq?: number;
}

/** A call that came after another branch's open interrupt, and so had a slot outside the positions. */
export interface LateCall {
  readonly kind: CallKind;
  readonly name: string;
  readonly slot: Slot;
  readonly content: string;
}

/** The signatures of a function's subgraphs are stored below this slot. */
export const subgraphSequence = "subgraphs-0";
/** Ends the slot of the signature of a task that had started. */
export const startedSuffix = "~started";

/** The lists of tasks that several functions shared through a cache, that a refused deploy had made, and of race trials. */
export const unreadableList: RegExp = /^(?:part-)?(?:shared|refused|trials)-/;

export class OldRecords {
  /** The positions of the tasks and subgraphs that have a `key`. */
  readonly positionByKey: Map<string, number> = new Map();
  readonly lateCalls: readonly LateCall[];
  /** The slots of the subgraphs that followed a failure. Such a list is normal after any caught error. */
  readonly subgraphsAfterFailures: readonly Slot[];
  /** Whether calls have moved in a way that these records do not describe. */
  readonly isUnreadable: boolean;
  /** Whether a release before 0.4 has stored one of the function's tasks. */
  readonly predatesTurns: boolean;
  /** The place of each outcome in the order in which the function got them. All are negative. */
  readonly order: ReadonlyMap<string, number>;
  readonly #attempt: TaskAttempt;

  constructor(attempt: TaskAttempt) {
    const { taskId, options } = attempt;
    this.#attempt = attempt;
    const ids = options.calls.storedInside(taskId);
    for (const id of [...ids, ...options.calls.storedInside(`${taskId}/${subgraphSequence}`)]) {
      const position = /\/(\d+)(?:~started)?$/.exec(id)?.[1];
      const key = position && (options.calls.stored(id) as OldRecord).key;
      if (key) this.positionByKey.set(key, Number(position));
    }
    // A later entry replaces an earlier one with the same slot.
    this.lateCalls = [...new Map(this.#readList<LateCall>("late").map((call) => [call.slot, call])).values()];
    this.subgraphsAfterFailures = this.#readList<{ slot: Slot }>("after-failures").map(({ slot }) => slot);
    this.isUnreadable =
      ids.some((id) => unreadableList.test(id.slice(taskId.length + 1))) ||
      this.subgraphsAfterFailures.some((slot) => typeof slot === "string");
    this.predatesTurns = hasTaskWithoutTurn(attempt, taskId);
    this.order = indexOrder(this.#readList<string>("order"));
  }

  find(slot: string): OldRecord | undefined {
    const { taskId, options } = this.#attempt;
    const id = `${taskId}/${slot}`;
    return options.calls.failureTracker.findCaught(id) ?? options.calls.stored(id);
  }

  /** A list is stored in numbered segments. */
  #readList<Item>(name: string): Item[] {
    const prefix = this.#attempt.options.whole ? `part-${name}` : name;
    const segments: Item[][] = [];
    for (let segment = this.find(`${prefix}-0`); segment; segment = this.find(`${prefix}-${segments.length}`))
      segments.push(segment.result as Item[]);
    return segments.flat();
  }
}

/** Whether a release before 0.4 has stored a task directly inside the one with this ID. */
export function hasTaskWithoutTurn({ options: { calls } }: TaskAttempt, taskId: string): boolean {
  return calls.storedInside(taskId).some((id) => {
    const record = /\/\d+\+*$/.test(id) && (calls.stored(id) as OldRecord);
    return record && record.turn === undefined && record.seq === undefined;
  });
}

/** An entry names an outcome, with `-failed` for a failure. `retractN` cancels the entries from index N on. */
function indexOrder(entries: readonly string[]): Map<string, number> {
  const indexes = new Map<string, number>();
  for (const [index, entry] of entries.entries()) {
    const retractedFrom = /^retract(\d+)$/.exec(entry)?.[1];
    if (retractedFrom === undefined) indexes.set(entry.replace(/-failed$/, ""), index);
    else for (const [outcome, at] of indexes) if (at >= Number(retractedFrom)) indexes.delete(outcome);
  }
  return new Map([...indexes].map(([outcome, index]) => [outcome, index - entries.length - 1]));
}
