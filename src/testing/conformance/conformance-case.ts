/**
 * The types of the saver conformance suite, which works with any test runner.
 *
 * For each case, create a context over empty stores and call `run`. A rejection means that the case failed.
 */
import type { Saver } from "../../storage/checkpoint/saver.ts";

/**
 * A rule from docs/internals/protocol.md, such as `P6`, or `port` for a requirement of the `Saver` interface itself.
 */
export type Rule = `P${number}` | "port";

export interface ConformanceCase {
  /** Identifies the case. Names are stable across releases, so they can be used to select or skip cases. */
  readonly name: string;
  /** The behavior that the case checks, for test reports. It may be reworded in any release. */
  readonly description?: string;
  readonly rules: readonly Rule[];
  run(context: ConformanceContext): Promise<void>;
}

export interface OpenOptions {
  /** The store to open. Each name is a separate store, which starts empty and not set up. Default: "main". */
  readonly store?: string;
  /** The store's zone, which is the same for all of its clients. Default: "". */
  readonly zone?: string;
  /** The region of the store's data, which is the same for all of its clients. Default: "". */
  readonly region?: string;
  /** Whether to call `setup()` on the client. Default: true. */
  readonly setup?: boolean;
}

export interface ConformanceContext {
  /**
   * Opens a new client with its own connections, as a separate process would have. Closing a client must not affect the
   * others, and the data must survive when all are closed. Cases destructure this function, so it must not use `this`.
   */
  readonly open: (options?: OpenOptions) => Promise<Saver>;
  /** The number of rounds in the two-writer race. Other races use a fraction of it. Default: 1,000. */
  readonly raceRounds?: number;
}

/** Returns a readable test title: the case's protocol rules and its description, or its name if it has none. */
export function displayTitle(testCase: ConformanceCase): string {
  return `${testCase.rules.join(", ")}: ${testCase.description ?? testCase.name}`;
}

/** Returns a test title that is stable across releases: the case's protocol rules and its name. */
export function title(testCase: ConformanceCase): string {
  return `${testCase.rules.join(", ")}: ${testCase.name}`;
}
