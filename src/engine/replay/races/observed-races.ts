/**
 * Follows each `Promise.race` of a workflow that has both calls and other members, such as a plain timer or an async function. A race of
 * nothing but calls needs no help, because their promises see who has won, and their outcomes are stored in order.
 *
 * The engine cannot look into an async function. It assumes that the calls which were made together with the race, with no `await` between,
 * belong to its members, and likewise the calls that react to their outcomes.
 */
import type { Race, RaceObserver } from "../../../run/globals/body/patch-race.ts";
import { joinTick } from "../../scope/ticks.ts";
import type { Call, EnclosingRace } from "../call.ts";
import type { FunctionEnding } from "../function-ending.ts";
import { ObservedPromise } from "../identity/observed-promise.ts";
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
  #inherited: readonly EnclosingRace[] | undefined;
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
    if (this.#inherited?.length && this.#kernel.attempt.isInTick) call.races = this.#inherited;
  }

  onOutcome({ races, request, child }: Call): void {
    this.#inherited = races?.filter(({ state, pendingCount }) => state !== "won" && pendingCount > 0);
    this.#isAfterWait = request.kind === "wait" && !child;
  }

  onRace(given: readonly unknown[], race: Race): Promise<unknown> {
    const direct = given.filter((member) => member instanceof ObservedPromise);
    const slots = new Set(direct.map(({ slot }) => slot));
    const hidden = this.#pass.isOpen ? this.#together.filter(({ slot }) => !slots.has(slot)) : [];
    if (direct.length === given.length || direct.length + hidden.length === 0 || this.#ending.isClosed)
      return race(given);
    this.#hasRacedSinceCall = true;
    // A lazy thenable must be started only once.
    const members = given.map((member) => (member instanceof ObservedPromise ? member : Promise.resolve(member)));
    const enclosing: EnclosingRace = { state: "open", pendingCount: members.length - direct.length };
    for (const call of hidden) call.races = [...(call.races ?? []), enclosing];
    const name = members.map((member) => (member instanceof ObservedPromise ? member.slot : ""));
    return this.#follow(members, direct.length > 0 ? name : [...name, hidden.at(-1)!.slot], enclosing, race);
  }

  /** Leaves each race that has a dropped call pending for good. A plain timer would otherwise win it, and continue the dropped function. */
  dropWithCalls(): void {
    const { paused, waitingForChild } = this.#kernel.open;
    if (this.#undecided.size === 0) return;
    const dropped = [...paused.keys(), ...waitingForChild].filter(({ isDropped }) => isDropped);
    for (const [enclosing, { slots, resolve }] of this.#undecided)
      if (dropped.some(({ slot, races }) => slots.includes(slot) || races?.includes(enclosing)))
        resolve?.(new Promise(() => {}));
  }

  #follow(
    members: readonly Promise<unknown>[],
    name: readonly string[],
    enclosing: EnclosingRace,
    race: Race,
  ): Promise<unknown> {
    const { attempt, names } = this.#kernel;
    if (names.order) this.winners ??= new RaceWinners(this.#kernel, this.#ending);
    const record = this.winners?.open(name);
    const startTick = joinTick();
    const onSettled = (index: number, hasFailed: boolean) => {
      if (!(members[index] instanceof ObservedPromise)) enclosing.pendingCount--;
      if (enclosing.state !== "open" || index !== (record?.winner ?? index) || this.#ending.isClosed) return;
      const isPlain = !attempt.isInTick || joinTick() === startTick;
      enclosing.state = isPlain || this.#isAfterWait ? "timed out" : "won";
      this.#undecided.delete(enclosing);
      this.#inherited = this.#inherited?.filter((each) => each !== enclosing);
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
