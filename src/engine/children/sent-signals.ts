/**
 * Decides which stored signal a `signalChild` call repeats. An equal payload identifies it in any order. A call with another payload,
 * such as a new timestamp, repeats the next stored signal, unless that came from a path which this execution has not taken.
 */
import { hashJson } from "../../run/request/metadata.ts";
import type { SignalCall } from "../../storage/waits/children/child-log-entries.ts";
import type { ChildLogState } from "../../storage/waits/children/child-log-state.ts";
import { replayOf } from "../replay/attempt-replay.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";

interface Signal {
  readonly json: string;
  readonly call: SignalCall;
}

export type NumberedSignal = Signal & { readonly key: string };

const callName = { kind: "wait", name: "signalChild" } as const;

/** The signals of one name that a task sends to one child. */
export class SentSignals {
  readonly #attempt: TaskAttempt;
  readonly #prefix: string;
  readonly #claimed: Set<string> = new Set();
  /** The calls that are waiting for the log. */
  readonly #undecided: Set<SignalCall> = new Set();
  /** By the stored signal, the call with another payload that was taken for its repeat. */
  readonly #displaced: Map<SignalCall, Signal> = new Map();
  /** The stored signals that may have been mistaken for another, or sent again with a new timestamp. */
  readonly #doubtful: Set<SignalCall> = new Set();
  #firstUnclaimed = 0;

  constructor(attempt: TaskAttempt, prefix: string) {
    this.#attempt = attempt;
    this.#prefix = prefix;
    replayOf(attempt).unrepeated.set(this.#doubtful, callName);
  }

  /** Call this during the call, and the returned function once the log is open and the turn has ended. */
  prepare(json: string): (state: ChildLogState) => NumberedSignal {
    const { failures, timing } = this.#attempt;
    const { turn } = timing;
    const call = {
      content: hashJson([this.#prefix, json], 16),
      occurrence: failures.currentOccurrence,
      lateTurn: replayOf(this.#attempt).lateTurn,
    };
    this.#undecided.add(call);
    return (state) => {
      this.#undecided.delete(call);
      const numbered = this.#number(state, { json, call }, turn);
      this.#claimed.add(numbered.key);
      return numbered;
    };
  }

  #number(state: ChildLogState, signal: Signal, turn: string): NumberedSignal {
    const equalKeys = state.signalKeysByContent.get(signal.call.content) ?? [];
    const equal = equalKeys.find((key) => !this.#claimed.has(key));
    if (equal) {
      this.#doubtful.delete(state.signalCalls.get(equal)!);
      return { ...signal, key: equal };
    }
    // This call shows that the one which took its place was another signal, which is sent instead.
    const own = equalKeys.map((key) => state.signalCalls.get(key)!).find((each) => this.#displaced.has(each));
    const unsent = own ? this.#takeDisplaced(own) : signal;
    return { ...unsent, key: this.#nextKey(state, unsent, turn) };
  }

  #takeDisplaced(stored: SignalCall): Signal {
    const signal = this.#displaced.get(stored)!;
    this.#displaced.delete(stored);
    this.#doubtful.delete(stored);
    return signal;
  }

  #nextKey({ signalCalls }: ChildLogState, signal: Signal, turn: string): string {
    while (this.#claimed.has(`${this.#prefix}.${this.#firstUnclaimed}`)) this.#firstUnclaimed++;
    for (let number = this.#firstUnclaimed; ; number++) {
      const key = `${this.#prefix}.${number}`;
      if (this.#claimed.has(key)) continue;
      // Releases before 0.4 stored no call.
      const stored = signalCalls.get(key);
      if (!stored) return key;
      if (stored.lateTurn !== undefined) this.#doubtful.add(stored);
      if (!this.#mayHaveChanged(stored, [turn, signal.call.lateTurn])) continue;
      this.#displaced.set(stored, signal);
      return key;
    }
  }

  #mayHaveChanged({ content, occurrence, lateTurn }: SignalCall, turns: readonly (string | undefined)[]): boolean {
    if (occurrence !== undefined && !this.#attempt.failures.hasOccurred(occurrence)) return false;
    if (lateTurn !== undefined && !turns.includes(lateTurn)) return false;
    return ![...this.#undecided].some((call) => call.content === content);
  }
}
