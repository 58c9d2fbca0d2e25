/** Lets a sweep continue where another process was stopped. A sweep is a fixed sequence of named scans, each in key order. */
export interface SweepProgress {
  /** Starts the next scan. Returns the key to continue after, "" to read everything, or undefined if the scan is finished. */
  begin(scan: string): string | undefined;
  /** Records that the current scan has handled everything up to this key. Never rejects. */
  advance(key: string): Promise<void>;
}

/** For a sweep that starts at the beginning and records nothing. */
export const noProgress: SweepProgress = { begin: () => "", advance: async () => {} };
