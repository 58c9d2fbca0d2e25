/** What the patched globals ask of the workflow body that uses them. Call its reads only while `hasOwnValues` is true. */
export interface BodyGlobals {
  /** Whether the body gets its own values at this moment. */
  readonly hasOwnValues: boolean;
  readNowMs(): number;
  readRandom(): number;
  readUuid(): ReturnType<Crypto["randomUUID"]>;
  onNetworkUse(): void;
}

/** Returns the body whose code is executing. It may belong to another copy of this package. */
export type FindBody = () => BodyGlobals | undefined;
