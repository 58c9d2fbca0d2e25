import type { RunScope } from "./run-scope.ts";

/** Returns a number that identifies the run and its latest wake-up or retry. Before the first of those, it is the ticket. */
export function wakeUpStamp({ ticket, wakeUp = 0 }: Pick<RunScope, "ticket" | "wakeUp">): number {
  return ticket + wakeUp * 2 ** 24;
}
