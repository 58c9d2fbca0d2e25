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
}

/** Returns the body whose code is executing. It may belong to another copy of this package. */
export type FindBody = () => BodyGlobals | undefined;
