/** Finds worker addresses dynamically, for example through DNS. */
export interface Discovery {
  /** Returns the current worker addresses. Throws if the lookup fails. */
  find(): Promise<readonly string[]>;
  /** The poll interval in milliseconds, with 20% jitter. Default: 5,000. */
  readonly everyMs?: number;
}
