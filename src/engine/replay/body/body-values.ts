/** The time and the random values of a workflow's body. Both follow from its start, or from the latest outcome that it has awaited. */
import type { UuidCounts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { BodyOutcome } from "../../graph/nodes/body-context.ts";
import { isBeforeFirstTask, type StoredQuestion } from "../../records/requests/stored-questions.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { isCurrentTick, joinTick } from "../../scope/ticks.ts";
import { locateInterrupt, resolveInterruptId } from "../identity/interrupt-ids.ts";
import { findReplay } from "../replay.ts";
import { BodyClock } from "./body-clock.ts";
import { SeededValues } from "./seeded-values.ts";
import { UuidCounter } from "./uuid-counter.ts";

export class BodyValues {
  readonly #attempt: TaskAttempt;
  /** Whether release 0.8 began the round. Its body gets real values outside ticks, and its waits count from the real clock. */
  readonly #hasFirstRules: boolean;
  /** The slot, salt and time of the latest outcome. The time never goes back. */
  #slot = "";
  #salt: string | undefined;
  #outcomeMs: number;
  /**
   * Later outcomes that nothing awaited when they were delivered, such as the loser of a race. Plain I/O may end before or after them, so
   * one counts only once the body awaits it, or reads a value in its tick.
   */
  #unawaited: (BodyOutcome & { readonly tick: number })[] = [];
  /** Each exists from the first read after the latest outcome. */
  #clock: BodyClock | undefined;
  #draws: SeededValues | undefined;
  #unsavedClocks: Set<BodyClock> | undefined;
  #uuids: UuidCounter | undefined;

  constructor(attempt: TaskAttempt) {
    const { scope, location } = attempt.options;
    this.#attempt = attempt;
    this.#hasFirstRules = location.bodyStart!.rules === undefined;
    this.#outcomeMs = Math.floor(location.bodyStart!.atMs);
    // A delayed start, or a round that has waited for a permit, begins later than its checkpoint.
    for (const [id, { answeredAtMs }] of scope.questions ?? []) if (isBeforeFirstTask(id)) this.#advance(answeredAtMs);
  }

  /** Whether the running code gets these values. A callback that outlives the body does not. */
  get apply(): boolean {
    const attempt = this.#attempt;
    return attempt.isInTick || !(this.#hasFirstRules || attempt.isOver || findReplay(attempt)?.isClosed);
  }

  get wereRead(): boolean {
    return this.#clock !== undefined || this.#draws !== undefined;
  }

  get hasReadClock(): boolean {
    return this.#clock !== undefined;
  }

  get lastReadMs(): number | undefined {
    this.#takeAwaited();
    return this.#hasFirstRules ? undefined : this.#clock?.lastReadMs;
  }

  readNowMs(): number {
    this.#takeAwaited();
    this.#clock ??= new BodyClock(this.#attempt, this.#outcomeMs, this.#hasFirstRules ? undefined : this.#saltedSlot);
    const nowMs = this.#clock.read();
    if (this.#clock.mustSave) this.#unsavedClocks = (this.#unsavedClocks ?? new Set()).add(this.#clock);
    return nowMs;
  }

  readRandom(): number {
    return this.#openDraws().nextRandom();
  }

  readUuid(): ReturnType<Crypto["randomUUID"]> {
    const uuid = this.#openDraws().nextUuid();
    if (!this.#hasFirstRules) this.#uuids ??= new UuidCounter(this.#attempt);
    // A failure and its later success share a slot. The salt cannot tell them apart here, because it is secret.
    this.#uuids?.onDraw(`${this.#slot}@${this.#outcomeMs}`);
    return uuid;
  }

  onOutcome(outcome: BodyOutcome): void {
    if (!outcome.promise) this.#takeAwaited();
    if (this.#hasFirstRules || isAwaited(outcome)) this.#take(outcome);
    else this.#unawaited.push({ ...outcome, tick: joinTick() });
  }

  /** Call this before each durable call. */
  saveReadings(): void {
    for (const clock of this.#unsavedClocks ?? []) clock.save();
    this.#unsavedClocks = undefined;
  }

  /** See `UuidCounter.onCall`. */
  countUuids(findStored: () => UuidCounts | undefined): UuidCounts | Error | undefined {
    return this.#uuids?.onCall(findStored());
  }

  #takeAwaited(): void {
    const latest = this.#unawaited.findLast((each) => isCurrentTick(each.tick) || isAwaited(each));
    if (latest) this.#take(latest);
  }

  /** An answer has no sequence number, and its time and salt are in its own record. One that release 0.7 stored has neither. */
  #take({ slot, seq, fields }: BodyOutcome): void {
    const answer = fields.atMs === undefined ? this.#findAnswer(slot) : undefined;
    this.#advance(fields.atMs ?? answer?.answeredAtMs);
    this.#slot = slot;
    this.#salt = fields.bodySalt ?? answer?.bodySalt;
    this.#clock = this.#draws = undefined;
    if (seq && this.#unawaited.length > 0) this.#unawaited = this.#unawaited.filter((each) => each.seq! > seq);
  }

  #advance(atMs = 0): void {
    this.#outcomeMs = Math.max(this.#outcomeMs, Math.floor(atMs));
  }

  #findAnswer(slot: string): StoredQuestion | undefined {
    const attempt = this.#attempt;
    const id = resolveInterruptId(locateInterrupt({ contextOwner: attempt }, attempt, slot));
    return attempt.options.scope.questions?.get(id);
  }

  #openDraws(): SeededValues {
    this.#takeAwaited();
    this.#draws ??= new SeededValues(this.#attempt.options.location.bodyStart!.seed, this.#saltedSlot);
    return this.#draws;
  }

  get #saltedSlot(): string {
    return this.#salt === undefined ? this.#slot : `${this.#slot}/${this.#salt}`;
  }
}

function isAwaited({ promise }: BodyOutcome): boolean {
  return !promise || (promise.isObserved && !promise.hasLostRace);
}
