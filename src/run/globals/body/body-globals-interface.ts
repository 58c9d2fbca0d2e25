/** The interface between the patched globals and a workflow body. Call the `read` methods only while `hasOwnValues` is true. */
export interface BodyGlobals {
  /** Whether the running code gets the body's replayable time and random values instead of the real ones. */
  readonly hasOwnValues: boolean;
  readNowMs(): number;
  readRandom(): number;
  readUuid(): ReturnType<Crypto["randomUUID"]>;
  onNetworkUse(): void;
  /** Called when the body sets a plain timer. Returns the function to call when that fires, if the body needs to know. */
  watchTimer(): (() => void) | undefined;
  /** Called likewise. Returns the function to register the timer with, if a replay may need it to fire early. */
  findTimerSkipper(delayMs: number): ((fire: EarlyFire) => void) | undefined;
}

/** Makes a timer fire now. Returns false if it has fired or been cleared already. */
export type EarlyFire = () => boolean;

/** Returns the body whose code is executing. It may belong to another copy of this package. */
export type FindBody = () => BodyGlobals | undefined;
