/** Generates programs that keep the contract of replay (docs/reference/replay.md), unless they have plain I/O and no ids. */

export interface Style {
  /** Without ids, tasks take no arguments either, so that nothing but the engine's order tells them apart. */
  readonly hasIds: boolean;
  readonly hasPlainIo: boolean;
  /** Whether the runtime has ticks, without which a body may neither read the clock nor forget a task. */
  readonly hasTicks: boolean;
}

interface Call {
  /** Unique in the program. The call's effect, result and answer derive from it. */
  readonly label: string;
  readonly id: string | undefined;
}

export interface TaskStep extends Call {
  readonly type: "task";
  readonly name: string;
  readonly latencyMs: number;
  /**
   * A `declined` task always fails. An `outage` and an `own-retry` fail once, and are retried by the workflow's policy or by their own.
   * The other two fail until their third attempt, and wait for it in a pause or in memory.
   */
  readonly failure?: "declined" | "outage" | "own-retry" | "paused-retry" | "delayed-retry" | undefined;
  readonly concurrency?: number | undefined;
  /** Whether the body reads the clock and random values for the task. Every replay must read the same. */
  readonly reads?: boolean;
}

/** Catches every error. After one, a `guard` goes on, and a `loop` runs its next body, or else its last one again. */
export interface GuardStep {
  readonly type: "guard" | "loop";
  readonly label: string;
  readonly bodies: readonly Block[];
  /** Whether the bodies pause only at calls that drop a workflow's function, so that `catch` and `finally` must see no pause. */
  readonly isDropped: boolean;
}

export type Step =
  | TaskStep
  | GuardStep
  | (Call & { readonly type: "question" | "signal" | "sleep" })
  | (Call & { readonly type: "nested" | "subgraph" | "child" | "started-child"; readonly body: Block })
  | { readonly type: "io"; readonly latencyMs: number }
  | { readonly type: "map" | "race"; readonly tasks: readonly TaskStep[] }
  | { readonly type: "forgotten"; readonly steps: Block }
  | { readonly type: "all" | "settled" | "limited"; readonly branches: readonly Block[] }
  | { readonly type: "catch" | "finally"; readonly body: Block; readonly handler: Block };

export type Block = readonly Step[];

interface Place {
  readonly depth: number;
  /** The function that the step is in. */
  readonly within: "program" | "workflow" | "task";
  /** Whether other branches of the same function run concurrently, so that calls need ids. */
  readonly isConcurrent: boolean;
  /** Whether a permanent failure is caught before it could cut off another branch. */
  readonly mayDecline: boolean;
  /** Whether a failure reaches the workflow before any other call follows it. */
  readonly mayHaveOutage: boolean;
}

const maxDepth = 3;
const leafTypes = [
  "task",
  "task",
  "task",
  "task",
  "question",
  "signal",
  "sleep",
  "io",
  "map",
  "race",
  "forgotten",
] as const;
const innerTypes = [
  ...["nested", "subgraph", "child", "started-child"],
  ...["all", "all", "settled", "limited", "approvals", "catch", "catch", "finally"],
  ...["guard", "guarded-waits", "guarded-waits", "loop"],
] as const;

export function generateProgram(random: () => number, { hasIds, hasPlainIo, hasTicks }: Style): Block {
  let labelCount = 0;
  let hasForgotten = false;
  const below = (limit: number) => Math.floor(random() * limit);
  const pick = <T>(items: readonly T[]) => items[below(items.length)]!;
  const several = <T>(min: number, create: () => T) => Array.from({ length: min + below(2) }, create);

  const call = (needsId: boolean): Call => {
    const label = `c${labelCount++}`;
    return { label, id: hasIds && (needsId || random() < 0.2) ? label : undefined };
  };

  const task = ({ isConcurrent, mayDecline, mayHaveOutage }: Place): TaskStep => ({
    type: "task",
    ...call(isConcurrent),
    name: pick(["load", "pay", "mail"]),
    latencyMs: below(30),
    failure: pick([
      ...[undefined, undefined, undefined, "own-retry" as const],
      pick([undefined, "paused-retry", "paused-retry", "delayed-retry"] as const),
      ...(mayDecline ? (["declined", "declined"] as const) : []),
      ...(mayHaveOutage ? (["outage"] as const) : []),
    ]),
  });

  /** A callback that nothing awaits. Only one that starts just before the return may sleep, or go on to a second task. */
  const forgotten = (place: Place, isLast: boolean): Step => {
    hasForgotten = true;
    const inCallback = { ...place, isConcurrent: true, mayDecline: false, mayHaveOutage: false };
    const sleep = (): Block => (random() < 0.3 ? [{ type: "sleep", ...call(true) }] : []);
    const steps = isLast ? [...sleep(), task(inCallback), ...sleep(), task(inCallback)] : [task(inCallback)];
    return { type: "forgotten", steps };
  };

  /** Values after plain I/O are the same only if no other branch of the function can get an outcome meanwhile. */
  const io = (place: Place): Step => {
    const plain = (): Step => ({ type: "io", latencyMs: below(30) });
    const isAlone = !place.isConcurrent && place.within !== "task" && !(hasForgotten && place.within === "program");
    if (!hasTicks || !isAlone || random() < 0.3) return plain();
    const before = pick([task(place), { type: pick(["question", "signal", "sleep"] as const), ...call(false) }]);
    return { type: "all", branches: [[before, ...several(1, plain), { ...task(place), reads: true }]] };
  };

  /** A wait that throws no pause into a workflow's function. A subgraph would throw one if another branch had paused that function. */
  const droppedWait = (place: Place): Step => {
    const canNest = place.depth < maxDepth;
    const inner = { ...place, depth: place.depth + 1, isConcurrent: false, within: "workflow" } as const;
    const type = pick(["signal", "sleep", "child", "started-child", "subgraph", "settled"] as const);
    if (type === "signal" || type === "sleep") return { type, ...call(place.isConcurrent) };
    if (!canNest || (type === "subgraph" && place.isConcurrent)) return droppedWait(place);
    if (type === "settled")
      return { type, branches: several(2, () => [droppedWait({ ...place, depth: inner.depth, isConcurrent: true })]) };
    return { type, ...call(place.isConcurrent), body: type === "subgraph" ? [droppedWait(inner)] : block(inner) };
  };

  const guard = (type: "guard" | "guarded-waits" | "loop", outer: Place): GuardStep => {
    const place = { ...outer, depth: outer.depth + 1, mayDecline: true, mayHaveOutage: false };
    const { label } = call(false);
    const declined = (): Step => ({ ...task(place), failure: "declined" });
    if (type === "guard") return { type, label, bodies: [block(place)], isDropped: false };
    const isWorkflow = place.within !== "task";
    if (type === "guarded-waits") {
      const body = [droppedWait(place), ...(!place.isConcurrent && random() < 0.4 ? [declined()] : [])];
      return { type: "guard", label, bodies: [body], isDropped: isWorkflow };
    }
    const wait = pick(["question", "signal", "sleep"] as const);
    const bodies = [[{ type: wait, ...call(false) }, declined()], [{ type: wait, ...call(false) }]];
    return { type, label, bodies, isDropped: isWorkflow && wait !== "question" && !place.isConcurrent };
  };

  const block = (place: Place): Block => several(place.depth === 0 ? 2 : 1, () => step(place));

  function step(place: Place): Step {
    const type = place.depth < maxDepth && random() < 0.6 - 0.15 * place.depth ? pick(innerTypes) : pick(leafTypes);
    const inner = (changes: Partial<Place>) => block({ ...place, depth: place.depth + 1, ...changes });
    switch (type) {
      case "task":
        return { ...task(place), reads: hasTicks && !hasPlainIo && place.within !== "task" };
      case "forgotten":
        return hasTicks && place.within === "program" ? forgotten(place, false) : task(place);
      case "question":
      case "signal":
      case "sleep":
        return { type, ...call(false) };
      case "io":
        return hasPlainIo ? io(place) : task(place);
      case "map": {
        const concurrency = pick([undefined, 1, 2]);
        return { type, tasks: several(2, () => ({ ...task({ ...place, mayDecline: false }), concurrency })) };
      }
      case "race":
        return { type, tasks: several(2, () => ({ ...task(place), ...call(true), failure: undefined })) };
      case "all":
      case "limited":
        return { type, branches: several(2, () => inner({ isConcurrent: true, mayDecline: false })) };
      case "approvals": {
        // A question inside a task, subgraph or child leaves the other branches running, so several are open at once.
        const ask = (): Step => ({
          type: pick(["nested", "subgraph", "child"]),
          ...call(true),
          body: [{ type: "question", ...call(false) }],
        });
        return {
          type: "all",
          branches: several(2, () => [ask(), ...inner({ isConcurrent: true, mayDecline: false })]),
        };
      }
      case "settled":
        return {
          type,
          branches: several(2, () => inner({ isConcurrent: true, mayDecline: true, mayHaveOutage: false })),
        };
      case "guard":
      case "guarded-waits":
      case "loop":
        return guard(type as "guard", place);
      case "catch":
        return { type, body: inner({ mayDecline: true }), handler: inner({}) };
      case "finally":
        return { type, body: inner({ mayHaveOutage: false }), handler: inner({}) };
      default: {
        const body = inner({ isConcurrent: false, within: type === "nested" ? "task" : "workflow" });
        return { type: type as "nested", ...call(place.isConcurrent), body };
      }
    }
  }

  const root: Place = { depth: 0, within: "program", isConcurrent: false, mayDecline: false, mayHaveOutage: true };
  const steps = block(root);
  return hasTicks && random() < 0.4 ? [...steps, ...several(1, () => forgotten(root, true))] : steps;
}
