/**
 * Notices that a deploy has moved the numbers of the sleeps without an `id`. Each is stored with a mark: its time, and the call before
 * it. A computed time changes only the first, and a moved task only the second. So a shift is certain only once one sleep differs from
 * its record in both, and a sleep matches another record in both.
 */
import type { SleepMark } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";

/** The record of a sleep. Releases before 0.6 stored no mark. */
type StoredSleep = { readonly sleep?: SleepMark | undefined };

export class SleepShifts {
  readonly #findByNumber: (number: number) => StoredSleep | undefined;
  /** The marks of all stored sleeps. Present once a sleep has differed from its record in both ways. */
  #storedMarks: Set<string> | undefined;
  #hasShifted = false;

  constructor(findByNumber: (number: number) => StoredSleep | undefined) {
    this.#findByNumber = findByNumber;
  }

  /** Too little for a refusal, because a moved task before a computed sleep looks the same. */
  get isSuspect(): boolean {
    return this.#storedMarks !== undefined;
  }

  /**
   * Whether the sleep would start again because it is stored under another number, or be skipped because it has another's number.
   *
   * @param record The record under the sleep's own number.
   */
  isMisplaced(mark: SleepMark, record: StoredSleep | undefined): boolean {
    const stored = record?.sleep;
    if (record && (!stored || isSameMark(stored, mark))) return false;
    if (stored && stored[0] !== mark[0] && stored[1] !== mark[1]) this.#storedMarks ??= this.#listMarks();
    const isStoredElsewhere = this.#storedMarks?.has(String(mark)) === true;
    this.#hasShifted ||= isStoredElsewhere;
    return record ? this.#hasShifted && !isStoredElsewhere : isStoredElsewhere;
  }

  #listMarks(): Set<string> {
    const marks = new Set<string>();
    for (let number = 0; ; number++) {
      const record = this.#findByNumber(number);
      if (!record) return marks;
      marks.add(String(record.sleep));
    }
  }
}

export function isSameMark(stored: SleepMark | undefined, [time, after]: SleepMark): boolean {
  return stored?.[0] === time && stored[1] === after;
}
