/**
 * Stores the winners of a workflow's observed races, because a plain timer takes its time again in a replay and a task does not.
 *
 * A winner is stored just before the function's next call, or before the outcome of a loser, which would win the replay after a crash. If
 * the function fails before that call, nothing has acted on the winner. It is then forgotten, so that a retry may get another.
 */
import { patchRecordName } from "../../../storage/checkpoint/format/patch-records.ts";
import { outsideBody } from "../../graph/nodes/body-context.ts";
import { formatSlot, hashName } from "../../records/calls/slot.ts";
import type { StoredWinner } from "../../records/calls/stored-winner.ts";
import type { Call } from "../call.ts";
import type { FunctionEnding } from "../ending/function-ending.ts";
import { patchOrRollBack, refusal } from "../identity/problems.ts";
import type { KernelState } from "../kernel-state.ts";

/** How much longer than the first time a replay waits for a plain winner. */
const marginMs = 10_000;

export interface RaceRecord {
  /** The index of the member that has won in an earlier execution. */
  readonly winner: number | undefined;
  onDecided(winner: number, isPlain: boolean): void;
}

export class RaceWinners {
  readonly #kernel: KernelState;
  readonly #ending: FunctionEnding;
  /** How many slots the races of each name have used. */
  readonly #counts: Map<string, number> = new Map();
  readonly #unsaved: Map<string, StoredWinner> = new Map();
  /** The slots of the winners that have been stored, and that no call has followed yet. */
  #unfollowed: string[] = [];
  /** The plain wins that this replay has yet to see again. */
  readonly #awaited: Set<StoredWinner> = new Set();

  constructor(kernel: KernelState, ending: FunctionEnding) {
    this.#kernel = kernel;
    this.#ending = ending;
    kernel.beforeStore = ({ slot }) => {
      if (ending.isClosed || ![...this.#unsaved.values()].some(({ losers }) => losers?.includes(slot))) return;
      this.#unfollowed.push(...this.#unsaved.keys());
      this.#save();
    };
    kernel.afterFailure = () => {
      const record = { name: patchRecordName, outcome: { value: true } };
      return Promise.all(this.#unfollowed.map((slot) => kernel.log.save(forgottenMarkOf(slot), record, "waits")));
    };
  }

  /** Whether the replay waits for a plain winner. It must not pause meanwhile, because the first execution got further. */
  get isWaiting(): boolean {
    return this.#awaited.size > 0;
  }

  /** `name` identifies the race by slots. `calls` has the slots of all its calls by the time that it is decided. */
  open(name: readonly string[], calls: readonly string[]): RaceRecord {
    const { log, names, position, openedMs, attempt } = this.#kernel;
    const hash = hashName(["race", ...name]);
    const count = this.#counts.get(hash) ?? 0;
    this.#counts.set(hash, count + 1);
    const slot = log.currentSlot(formatSlot(hash, count));
    const stored = log.findResult(slot) as StoredWinner | undefined;
    if (stored && (log.isDiscarded(stored.after) || log.find(forgottenMarkOf(slot)))) return this.open(name, calls);
    if (stored) return { winner: stored.winner, onDecided: stored.plain ? this.#await(stored) : () => undefined };
    const onDecided = (winner: number, isPlain: boolean) => {
      const elapsedMs = Math.ceil(attempt.options.scope.ports.clock.monotonicMs() - openedMs);
      const plain = isPlain && ([position.highestSeq, elapsedMs] as const);
      this.#unsaved.set(slot, { winner, after: names.lastOutcomeSlot, ...(plain && { plain, losers: [...calls] }) });
    };
    return { winner: undefined, onDecided };
  }

  /** Call this before each call. */
  onCall(): void {
    this.#unfollowed = [];
    this.#save();
  }

  /** A win by an outcome may wait for the next write, since a replay most likely repeats it anyway. */
  #save(): void {
    const kernel = this.#kernel;
    for (const [slot, value] of kernel.dryCalls ? [] : this.#unsaved)
      kernel.storeFirst(kernel.log.save(slot, { name: patchRecordName, outcome: { value } }, "waits", !value.plain));
    this.#unsaved.clear();
  }

  /** Whether the outcome came after a plain win that this replay has yet to see again. */
  defers({ seq, isReplayed }: Call): boolean {
    for (const { plain } of this.#awaited) if (isReplayed && seq! > plain![0]) return true;
    return false;
  }

  /** Returns the function that ends the wait. */
  #await(stored: StoredWinner): () => void {
    const { attempt, scheduleTurn } = this.#kernel;
    const halt = () => {
      if (this.#ending.isClosed || this.#ending.isStopped) return;
      const text = `A timer or plain I/O had won a Promise.race, and has not ended in this replay. ${patchOrRollBack}`;
      this.#ending.close({ thrown: refusal("replay-race-changed", text) });
    };
    const { timers } = attempt.options.scope.ports;
    const cancel = outsideBody(() => timers.after(stored.plain![1] + marginMs, halt, { keepAlive: false }));
    this.#awaited.add(stored);
    return () => {
      cancel();
      this.#awaited.delete(stored);
      scheduleTurn();
    };
  }
}

function forgottenMarkOf(slot: string): string {
  return formatSlot(hashName(["forgotten race", slot]), 0);
}
