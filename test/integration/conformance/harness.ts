/**
 * A saver joins the conformance suite by exporting `harness` from `test/integration/conformance/<folder>.ts`.
 * `savers.test.ts` fails for any folder in `adapters` that has a `saver.ts` but no harness.
 */
import type { ConformanceContext } from "../../../src/testing/conformance/conformance-case.ts";

export interface Harness {
  /** The saver's `kind`. */
  readonly name: string;
  /** Returns undefined if the suite can run. Otherwise it describes the missing dependency, which fails the suite. */
  available(): Promise<string | undefined>;
  /** Creates a context with empty stores. Called once per case. */
  create(): Promise<HarnessContext>;
}

export interface HarnessContext extends ConformanceContext {
  /** Closes every opened client, including those already closed, and removes the stores. */
  dispose(): Promise<void>;
}
