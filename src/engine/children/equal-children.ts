/**
 * Numbers the children of one task that have the same graph and input. Their order repeats up to the first open question or failure:
 *
 * 1. Branch A pauses at a question. Branch B starts child 0, and mails its result.
 * 2. After the answer, A asks for an equal child before B does.
 *
 * Each later child is therefore stored with the result that its call followed.
 */
import type { CallPlace } from "../../storage/waits/children/child-log-entries.ts";
import type { ChildLogState } from "../../storage/waits/children/child-log-state.ts";
import { areOtherBranches } from "../durable-calls/stack-trace.ts";
import { type AttemptReplay, replayOf } from "../replay/attempt-replay.ts";
import { mayRestartUnstored } from "../replay/retries/unstored-subgraph-check.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";

/** The calls with one graph and input. */
interface Group {
  /** By key, the stored children that this execution has not asked for. */
  readonly unclaimed: Map<string, CallPlace | undefined>;
  /** The places of the children that may have gone to another call. */
  readonly guessed: CallPlace[];
  readonly hasPlaces: boolean;
  count: number;
}

export interface NumberedChild {
  readonly key: string;
  /** What to store with a new child. */
  readonly place: CallPlace | undefined;
}

export class EqualChildren {
  readonly #attempt: TaskAttempt;
  readonly #replay: AttemptReplay;
  readonly #groups: Map<string, Group> = new Map();
  readonly #contents: Set<string> = new Set();

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.#replay = replayOf(attempt);
  }

  /**
   * Call this during the call, and the returned function as soon as the log is open.
   *
   * @param content A hash of the task, graph and input.
   */
  prepare(graph: string, content: string, trace: Error): (state: ChildLogState) => NumberedChild {
    const { timing, taskId, firstTaskId } = this.#attempt;
    const { problems, sequencer, isPastQuestion, isAfterAnswer } = this.#replay;
    const { hasPlainIo } = timing;
    if (hasPlainIo && this.#contents.has(content))
      problems.failIfStrict("replay-after-plain-io", { kind: "child", name: graph });
    this.#contents.add(content);
    // A restarted subgraph may give its results other names.
    const hasStableTurns = !hasPlainIo && taskId === firstTaskId && !mayRestartUnstored(this.#attempt);
    const mayMove = isPastQuestion || sequencer.isPastFailure;
    const place = { ...sequencer.loops.describePlace(trace), ...(isPastQuestion && { isLate: true as const }) };
    return (state) => {
      const group = this.#groupOf(state, content);
      const isCompared = group.hasPlaces && hasStableTurns;
      const key = isCompared ? this.#choose(graph, group, place, isAfterAnswer) : group.unclaimed.keys().next().value;
      if (key) group.unclaimed.delete(key);
      return {
        key: key ?? `${content}.${group.count++}`,
        place: isCompared || (mayMove && hasStableTurns) ? place : undefined,
      };
    };
  }

  #groupOf({ byKey }: ChildLogState, content: string): Group {
    if (!this.#groups.has(content)) {
      const unclaimed: Group["unclaimed"] = new Map();
      for (let key = `${content}.0`; byKey.has(key); key = `${content}.${unclaimed.size}`)
        unclaimed.set(key, byKey.get(key)!.start.place);
      const hasPlaces = [...unclaimed.values()].some(Boolean);
      this.#groups.set(content, { unclaimed, guessed: [], hasPlaces, count: unclaimed.size });
    }
    return this.#groups.get(content)!;
  }

  /** Returns the key of the stored child that a call repeats. */
  #choose(graph: string, group: Group, own: CallPlace, isAfterAnswer: boolean): string | undefined {
    const { problems } = this.#replay;
    const call = { kind: "child", name: graph } as const;
    for (const [key, place] of group.unclaimed) {
      if (place && !isSamePlace(own, place)) continue;
      // The answered branch continues in the same turn as the one that followed its question.
      if (place?.isLate && isAfterAnswer && !(place.members && own.members)) group.guessed.push(place);
      return key;
    }
    const taken = group.guessed.find((place) => isSamePlace(own, place));
    if (taken) problems.fail(problemAt(taken), call);
    if (group.guessed[0]) problems.failOrWarn(problemAt(group.guessed[0]), call);
    for (const [key, place] of group.unclaimed) {
      if (this.#belongsToOtherJob(own, place!)) continue;
      if (group.count > 1) problems.failOrWarn(problemAt(place!), call);
      group.guessed.push(place!);
      return key;
    }
    if (group.unclaimed.size > 0) this.#replay.unrepeated.set(group.unclaimed, call);
    return undefined;
  }

  /** Whether a stored call continues a job that has yet to get to it. */
  #belongsToOtherJob(own: CallPlace, { turn, follows, iteration, isInsideJob }: CallPlace): boolean {
    const { loops } = this.#replay.sequencer;
    if (!isInsideJob) return false;
    if (loops.isPending(turn)) return !loops.isJoinedWith(turn);
    return follows === own.follows && iteration !== undefined && !loops.hasReached(iteration);
  }
}

function isSamePlace(a: CallPlace, b: CallPlace): boolean {
  return a.turn === b.turn && !areOtherBranches(a.members, b.members);
}

function problemAt({ isLate }: CallPlace): "replay-ambiguous-call" | "replay-after-failure" {
  return isLate ? "replay-ambiguous-call" : "replay-after-failure";
}
