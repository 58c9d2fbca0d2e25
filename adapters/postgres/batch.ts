/**
 * Group commit: while statements are in flight new entries collect, and go together in the next. An idle store sends an
 * entry at once; beside two large statements a few wait for more, `holdMaxMs` at most.
 *
 * Those who were answered together come back together, and are kept so: a statement costs both ends as much as eight
 * entries do, and groups that a free lane has split stay split.
 */
import process from "node:process";
import { AgentmaticError } from "../../src/errors.ts";
import type { Timers } from "../../src/ports.ts";
import { turn } from "../_shared/turn.ts";

/** How often an entry may be told `again` before it is given up. */
const againMax = 64;
/** Lines from which two statements are quicker than one: below that a second one costs more than it brings. */
const dividedMin = 48;
/** What is divided is not made smaller than this. */
const shareMin = 32;
/** The part of its share that a statement must have to go beside others. */
const enough = 3 / 4;
/** So many times its share go undivided: the rest would be too few, and be added to the next group, which is then too large. */
const tolerated = 4 / 3;
/** Of those who are at work, so many may wait to begin: more would be missing from the others' statements. */
const beginning = 1 / 8;
/** How long too few wait for more where no statement is answered: those in flight may wait for a lock. */
export const holdMaxMs = 10;

export const again: unique symbol = Symbol("again");

export interface BatchOptions<E, A> {
  /** Statements in flight at the same time. */
  readonly lanes: number;
  /** Among so many statements the lines are shared under load; `lanes` at most. */
  readonly abreast: number;
  /** Where its entries begin what goes on in another batcher: under that one's load they wait for more of their kind. */
  readonly leadsTo?: { readonly load: number };
  /** Lines on their way here through other batchers. No group is divided for their absence; none waits for them, as they may be stuck. */
  coming?(): number;
  readonly timers: Pick<Timers, "after">;
  readonly entriesMax: number;
  /** A batch ends with the entry that passes this, so that one large entry still goes. */
  readonly bytesMax: number;
  /** Entries waiting, those in flight not counted. */
  readonly queueMax: number;
  /** Entries of one line are sent in their order, and never in two statements at the same time. */
  line(entry: E): string;
  bytes(entry: E): number;
  /** Whether the later entry of a line may go in the same statement as the earlier one. */
  joins(earlier: E, later: E): boolean;
  /** True for those that are to stand before the others of their statement. Only where no entry `joins` another. */
  standsFirst?(entry: E): boolean;
  /** One answer for each entry, an error where that entry alone failed; throws where the whole statement did. */
  send(entries: readonly E[]): Promise<readonly (A | AgentmaticError | typeof again)[]>;
  /** True where the statement may have failed because of some of its entries only. */
  divisible(thrown: unknown): boolean;
  /** Those of its lines that a divisible statement may have failed for, where that can be found out: each halving may take as long again. */
  blamed?(lines: readonly string[], thrown: unknown): Promise<ReadonlySet<string>>;
  /** The answer for an entry that failed; absent: its promise is rejected. */
  failed?(thrown: unknown): A;
}

/** A class, as its objects stay among V8's young ones, where literals that wait for the store may not (decision 0023). */
class Waiting<E, A> {
  readonly entry: E;
  readonly resolve: (answer: A) => void;
  readonly refuse: (thrown: unknown) => void;
  tries = 0;
  /** The one behind it in its line. */
  next: Waiting<E, A> | undefined = undefined;

  constructor(entry: E, resolve: (answer: A) => void, refuse: (thrown: unknown) => void) {
    this.entry = entry;
    this.resolve = resolve;
    this.refuse = refuse;
  }
}

/**
 * What waits of one line; it is kept while a statement has some of its entries, too. Linked: mostly it is one, and an array
 * would be two more objects to fetch from memory for each.
 */
class Line<E, A> {
  readonly key: string;
  first: Waiting<E, A> | undefined = undefined;
  #last: Waiting<E, A> | undefined = undefined;

  constructor(key: string) {
    this.key = key;
  }

  push(waiting: Waiting<E, A>): void {
    if (this.#last) this.#last.next = waiting;
    else this.first = waiting;
    this.#last = waiting;
  }

  unshift(waiting: Waiting<E, A>): void {
    waiting.next = this.first;
    this.first = waiting;
    this.#last ??= waiting;
  }

  /** Of a line that has one. */
  shift(): Waiting<E, A> {
    const waiting = this.first!;
    this.first = waiting.next;
    if (!this.first) this.#last = undefined;
    return waiting;
  }
}

export class Batcher<E, A> {
  readonly #options: BatchOptions<E, A>;
  readonly #lines: Map<string, Line<E, A>> = new Map();
  /** Lines with entries and nothing in flight, oldest first. */
  readonly #ready: Line<E, A>[] = [];
  readonly #scheduledPump: () => void = () => {
    this.#scheduled = false;
    this.#pump();
  };
  readonly #impatientPump: () => void = () => {
    this.#cancelHold = undefined;
    if (this.#inFlight < this.#options.lanes && this.#ready.length > 0) this.#send();
    this.#pump();
  };
  #queued = 0;
  #inFlight = 0;
  #scheduled = false;
  #cancelHold: (() => void) | undefined;
  /** The last statement had one entry: who comes alone need not wait for others. */
  #isAlone = true;
  /** Some were left over from a statement, for their size or their line: they have waited for others once. */
  #isBehind = false;

  constructor(options: BatchOptions<E, A>) {
    this.#options = options;
  }

  /**
   * Rejects with `ResourceExhausted` where the queue is full, else with what `send` throws for this entry alone; or has the
   * answer that `failed` makes of it.
   */
  add(entry: E): Promise<A> {
    return new Promise((resolve, refuse) => {
      const waiting = new Waiting(entry, resolve, refuse);
      if (this.#queued >= this.#options.queueMax) {
        const message = `the store's queue has its most of ${this.#options.queueMax} entries`;
        this.#reject(waiting, new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 }));
        return;
      }
      const key = this.#options.line(entry);
      (this.#lines.get(key) ?? this.#begin(key)).push(waiting);
      this.#queued += 1;
      this.#schedule();
    });
  }

  /** Lines that wait or are in flight. */
  get size(): number {
    return this.#lines.size;
  }

  /** As `size`; 0 where they are few, or the server has none of them. */
  get load(): number {
    return this.#inFlight > 0 && this.#lines.size >= shareMin ? this.#lines.size : 0;
  }

  #begin(key: string): Line<E, A> {
    const line = new Line<E, A>(key);
    this.#lines.set(key, line);
    this.#ready.push(line);
    return line;
  }

  /** What is handed in together goes together; where many come, also what else has arrived in this process by then. */
  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    if (this.#isAlone) queueMicrotask(this.#scheduledPump);
    else void turn().then(this.#scheduledPump);
  }

  #pump(): void {
    while (this.#inFlight < this.#options.lanes && this.#ready.length > 0) {
      if (this.#isTooFew()) {
        this.#cancelHold ??= this.#options.timers.after(holdMaxMs, this.#impatientPump);
        return;
      }
      this.#send();
    }
  }

  /** The server has work, and what waits is little beside it. */
  #isTooFew(): boolean {
    const { abreast, entriesMax, leadsTo } = this.#options;
    const isBusy = this.#inFlight >= Math.min(abreast, 2) && this.#lines.size >= shareMin;
    const load = leadsTo && !this.#isBehind ? leadsTo.load : 0;
    const wanted = Math.max(isBusy ? this.#share(0) * enough : 0, load * beginning);
    return this.#ready.length < Math.min(wanted, entriesMax);
  }

  #share(coming: number): number {
    return Math.max(shareMin, Math.ceil((this.#lines.size + coming) / this.#options.abreast));
  }

  #send(): void {
    this.#cancelHold?.();
    this.#cancelHold = undefined;
    const { lines, batch } = this.#take();
    this.#isBehind = this.#ready.length > 0;
    this.#inFlight += 1;
    void this.#finish(lines, batch);
  }

  async #finish(lines: readonly Line<E, A>[], batch: readonly Waiting<E, A>[]): Promise<void> {
    const later = await this.#issue(batch);
    if (batch.length === 1) {
      this.#putBack(lines, later);
      this.#pump();
      return;
    }
    // After all promises that follow from these answers, and before the answers of other connections are read. Who goes on at
    // once finds its line still there.
    this.#scheduled = true;
    process.nextTick(() => {
      this.#putBack(lines, later);
      this.#scheduledPump();
    });
  }

  /** With all runs in one statement this process and the server would take turns to wait; with shares both have work. */
  #nextLines(): number {
    const ready = this.#ready.length;
    const share = this.#share(this.#options.coming?.() ?? 0);
    return ready < dividedMin || ready <= share * tolerated ? ready : share;
  }

  #take(): { lines: Line<E, A>[]; batch: Waiting<E, A>[] } {
    const { entriesMax } = this.#options;
    const linesMax = this.#nextLines();
    const batch: Waiting<E, A>[] = [];
    let bytes = 0;
    const isFull = () => batch.length >= entriesMax || bytes > this.#options.bytesMax;
    let count = 0;
    while (count < linesMax && !isFull()) {
      const line = this.#ready[count++]!;
      const first = line.first!.entry;
      do {
        const next = line.shift();
        if (this.#options.standsFirst?.(next.entry)) batch.unshift(next);
        else batch.push(next);
        bytes += this.#options.bytes(next.entry);
      } while (line.first && !isFull() && this.#options.joins(first, line.first.entry));
    }
    this.#queued -= batch.length;
    this.#isAlone = batch.length === 1;
    return { lines: this.#ready.splice(0, count), batch };
  }

  /** Settles the entries and returns those that must be sent once more. Never throws. */
  async #issue(batch: readonly Waiting<E, A>[]): Promise<Waiting<E, A>[]> {
    try {
      const answers = await this.#options.send(batch.map(({ entry }) => entry));
      return batch.filter((waiting, index) => this.#settle(waiting, answers[index]!));
    } catch (thrown) {
      if (batch.length > 1 && this.#options.divisible(thrown)) return await this.#divide(batch, thrown);
      for (const waiting of batch) this.#reject(waiting, thrown);
      return [];
    }
  }

  async #divide(batch: readonly Waiting<E, A>[], thrown: unknown): Promise<Waiting<E, A>[]> {
    const lines = batch.map(({ entry }) => this.#options.line(entry));
    const blamed = await this.#options.blamed?.(lines, thrown);
    const suspects = batch.filter((_, index) => blamed?.has(lines[index]!));
    const others = batch.filter((_, index) => !blamed?.has(lines[index]!));
    if (suspects.length === 1) {
      this.#reject(suspects[0]!, thrown);
      return await this.#issue(others);
    }
    // Of several, some are only held by another statement that waits for the same.
    const half = batch.length >> 1;
    const [first, second] =
      suspects.length > 0 && others.length > 0 ? [others, suspects] : [batch.slice(0, half), batch.slice(half)];
    return [...(await this.#issue(first)), ...(await this.#issue(second))];
  }

  #settle(waiting: Waiting<E, A>, answer: A | AgentmaticError | typeof again): boolean {
    if (answer !== again) {
      if (answer instanceof AgentmaticError) this.#reject(waiting, answer);
      else waiting.resolve(answer);
      return false;
    }
    waiting.tries += 1;
    if (waiting.tries <= againMax) return true;
    const message = `others changed the thread ${againMax} times meanwhile`;
    this.#reject(waiting, new AgentmaticError("Unavailable", message));
    return false;
  }

  #reject({ resolve, refuse }: Waiting<E, A>, thrown: unknown): void {
    const { failed } = this.#options;
    if (failed) resolve(failed(thrown));
    else refuse(thrown);
  }

  /** Of a statement that is over. */
  #putBack(lines: readonly Line<E, A>[], later: readonly Waiting<E, A>[]): void {
    this.#inFlight -= 1;
    for (const waiting of [...later].reverse()) this.#lines.get(this.#options.line(waiting.entry))?.unshift(waiting);
    this.#queued += later.length;
    const ready = this.#ready.length;
    for (const line of lines) {
      if (line.first) this.#ready.push(line);
      else this.#lines.delete(line.key);
    }
    this.#isBehind ||= this.#ready.length > ready;
  }
}
