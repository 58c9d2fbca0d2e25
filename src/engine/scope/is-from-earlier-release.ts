import type { TaskAttempt } from "./task-attempt.ts";

/**
 * Whether a release before 0.8 began the root graph's step that this attempt is part of. Everything inside such a step keeps that
 * release's replay rules, including subgraphs that start later, so that either release can continue it.
 */
export function isFromEarlierRelease({ outermost }: TaskAttempt): boolean {
  return outermost.options.location.isFromEarlierRelease === true;
}
