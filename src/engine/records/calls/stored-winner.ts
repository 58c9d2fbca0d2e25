/** The result in the record of a `Promise.race` that has both calls and other members. */
export interface StoredWinner {
  /** The index of the member. */
  readonly winner: number;
  /** The slot of the last outcome before the win. A retry that discards that call discards the winner too. */
  readonly after: string;
  /** Set unless an outcome has caused the win. The time counts from the function's first call. */
  readonly plain?: readonly [lastSeq: number, elapsedMs: number];
  /** For a plain win, the slots of the race's calls. A retry from one of them may run the race again. */
  readonly losers?: readonly string[];
}
