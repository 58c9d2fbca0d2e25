/** Returns the sentence that a run's log, the command line and the console show. */
export function describeUnhandledSignals(
  signals: readonly { readonly name: string; readonly count: number }[],
): string {
  const names = signals.map(({ name, count }) => JSON.stringify(name) + (count > 1 ? ` (${count} times)` : ""));
  return `The run ended and left these signals unhandled: ${names.join(", ")}.`;
}
