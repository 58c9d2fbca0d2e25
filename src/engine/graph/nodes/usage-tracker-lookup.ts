/** Lets nested agents and child runs find the usage tracker of the tool call that they belong to. */

// The symbol is registered globally because a nested agent may come from another copy of this package.
const trackerKey = Symbol.for("agentmatic.account");

interface TrackedContext {
  readonly outer?: TrackedContext | undefined;
  [trackerKey]?: object;
}

export function attachUsageTracker(context: object, tracker: object): void {
  (context as TrackedContext)[trackerKey] = tracker;
}

/** Looks at the context and then at those that enclose it, through any number of subgraphs. */
export function nearestUsageTracker<Tracker>(context: object | undefined): Tracker | undefined {
  let ancestor: TrackedContext | undefined = context;
  while (ancestor && !ancestor[trackerKey]) ancestor = ancestor.outer;
  return ancestor?.[trackerKey] as Tracker | undefined;
}
