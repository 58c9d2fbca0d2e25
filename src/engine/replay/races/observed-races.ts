/**
 * Follows each `Promise.race` of a workflow that has both calls and other members, such as a plain timer or an async function. A race of
 * nothing but calls needs no help, because their promises see who has won, and their outcomes are stored in order.
 *
 * The engine cannot look into an async function. It assumes that the calls which were made together with the race, with no `await` between,
 * belong to its members, and likewise the calls that react to their outcomes.
 */
import type { Race, RaceObserver } from "../../../run/globals/body/patch-race.ts";
import { joinTick } from "../../scope/ticks.ts";
import type { Call, EnclosingRace, RaceBranch } from "../call.ts";
import type { FunctionEnding } from "../ending/function-ending.ts";
import { ObservedPromise, onceAwaited } from "../identity/observed-promise.ts";
import { SynchronousPass } from "../identity/synchronous-pass.ts";
import type { KernelState } from "../kernel-state.ts";
import { RaceWinners } from "./race-winners.ts";

interface UndecidedRace {
  /** The slots of the members that are calls. */
  readonly slots: readonly string[];
  /** Resolves the race itself. */
  readonly resolve: ((value: unknown) => void) | undefined;
}

export class ObservedRaces implements RaceObserver {
  /** Absent until the function has had such a race, and in a run that nothing can replay. */
  winners: RaceWinners | undefined;
  readonly #kernel: KernelState;
  readonly #ending: FunctionEnding;
  readonly #pass: SynchronousPass = new SynchronousPass();
  /** While `#pass` is open, its calls since the last race that other calls have followed. */
  #together: Call[] = [];
  #hasRacedSinceCall = false;
  /** The races that the call with the latest outcome belongs to. */
  #inherited: readonly RaceBranch[] | undefined;
  #isAfterWait = false;
  readonly #undecided: Map<EnclosingRace, UndecidedRace> = new Map();

  constructor(kernel: KernelState, ending: FunctionEnding) {
    this.#kernel = kernel;
    this.#ending = ending;
  }

  onCall(call: Call): void {
    if (!this.#pass.isOpen || this.#hasRacedSinceCall) this.#together = [];
    this.#hasRacedSinceCall = false;
    this.#pass.open();
    this.#together.push(call);
    if (!this.#inherited?.length || !this.#kernel.attempt.isInTick) return;
    call.races = this.#inherited;
    for (const { race } of call.races) if (race.state === "open") race.slots.push(call.slot);
  }

  onOutcome({ races, request, child }: Call): void {
    this.#inherited = races?.filter(({ race }) => race.pending.size > 0);
    this.#isAfterWait = request.kind === "wait" && !child;
  }

  onRace(given: readonly unknown[], race: Race): Promise<unknown> {
    const direct = given.filter((member) => member instanceof ObservedPromise);
    const slots = new Set(direct.map(({ slot }) => slot));
    const together = this.#pass.isOpen ? this.#together : [];
    const hidden = together.filter(({ slot }) => !slots.has(slot));
    if (direct.length === given.length || direct.length + hidden.length === 0 || this.#ending.isClosed)
      return race(given);
    this.#hasRacedSinceCall = true;
    // A lazy thenable must be started only once.
    const members = given.map((member) => (member instanceof ObservedPromise ? member : Promise.resolve(member)));
    const pending = new Set(members.flatMap((member, index) => (member instanceof ObservedPromise ? [] : index)));
    const enclosing: EnclosingRace = { state: "open", pending, slots: [...slots, ...hidden.map(({ slot }) => slot)] };
    const positions = new Map(together.map(({ slot }, position) => [slot, position]));
    for (const call of hidden)
      call.races = [...(call.races ?? []), { race: enclosing, position: positions.get(call.slot)! }];
    const name = members.map((member) => (member instanceof ObservedPromise ? member.slot : ""));
    if (direct.length === 0) name.push(hidden.at(-1)!.slot);
    return this.#follow(members, name, enclosing, hidden, positions, race);
  }

  /** Leaves each race that has a dropped call pending for good. A plain timer would otherwise win it, and continue the dropped function. */
  dropWithCalls(): void {
    const { paused, waitingForChild } = this.#kernel.open;
    if (this.#undecided.size === 0) return;
    const dropped = [...paused.keys(), ...waitingForChild].filter(({ isDropped }) => isDropped);
    for (const [enclosing, { slots, resolve }] of this.#undecided)
      if (dropped.some(({ slot, races }) => slots.includes(slot) || races?.some(({ race }) => race === enclosing)))
        resolve?.(new Promise(() => {}));
  }

  #follow(
    members: readonly Promise<unknown>[],
    name: readonly string[],
    enclosing: EnclosingRace,
    hidden: readonly Call[],
    positions: ReadonlyMap<string, number>,
    race: Race,
  ): Promise<unknown> {
    const { attempt, names } = this.#kernel;
    if (names.order) this.winners ??= new RaceWinners(this.#kernel, this.#ending);
    const record = this.winners?.open(name, enclosing.slots);
    const startTick = joinTick();
    const onSettled = (index: number, hasFailed: boolean) => {
      const branch = this.#inherited?.find((each) => each.race === enclosing);
      // The code that continues after a member is no longer part of the race.
      this.#inherited = this.#inherited?.filter((each) => each !== branch);
      enclosing.pending.delete(index);
      if (enclosing.state !== "open" || index !== (record?.winner ?? index) || this.#ending.isClosed) return;
      const isPlain = !attempt.isInTick || joinTick() === startTick;
      enclosing.state = isPlain || this.#isAfterWait ? "timed out" : "won";
      // A winner that has no position started before the others.
      enclosing.winner = { index, position: positions.get(name[index]!) ?? branch?.position ?? -1 };
      this.#undecided.delete(enclosing);
      // No member waits for a call that no code has awaited yet. It is other work, and so is the code that awaits it later.
      for (const call of enclosing.state === "won" ? hidden : [])
        if (!call.isAwaited) call.races = call.races!.filter((each) => each.race !== enclosing);
      for (const loser of enclosing.pending) onceAwaited(members[loser]!, () => (enclosing.isLoserAwaited = true));
      for (const markDecided of markers) markDecided(members[index]!);
      // A retry forgets a call's failure, and must then be free to get another winner.
      if (isPlain || !hasFailed) record?.onDecided(index, isPlain);
    };
    // These callbacks come first, so that the race is decided here before the function continues.
    for (const [index, member] of members.entries()) {
      const callbacks = [() => onSettled(index, false), () => onSettled(index, true)] as const;
      if (member instanceof ObservedPromise) member.whenSettled(...callbacks);
      else member.then(...callbacks);
    }
    // A race passes its own resolve function to each member, and so to one that never settles.
    const spy = ObservedPromise.create("", () => undefined);
    const result = race([...members, spy]);
    this.#undecided.set(enclosing, { slots: name, resolve: spy.resolvers[0] as UndecidedRace["resolve"] });
    const markers = members.flatMap((member) => (member instanceof ObservedPromise ? member.followLatestRace() : []));
    if (record?.winner === undefined) return result;
    result.catch(() => undefined);
    return race([members[record.winner]]);
  }
}
