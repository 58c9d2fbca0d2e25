/** The model of a generated program: a tree of steps. Each step has a value, and a block's value is the list of its steps' values. */

export interface Program {
  readonly root: "entrypoint" | "node";
  /** `ctx` runs without an async context. The other styles call `install()`, and `mixed` chooses for each call. */
  readonly style: "ctx" | "ctx-installed" | "free" | "mixed";
  readonly hasIds: boolean;
  /** Gives IDs only to questions and waits, which plain I/O could otherwise reorder. */
  readonly hasPauseIds?: boolean;
  readonly isStrict: boolean;
  readonly body: Block;
}

export type Block = readonly Step[];
export type Step =
  | Task
  | Subgraph
  | Child
  | Pause
  | Throw
  | Try
  | Guard
  | Race
  | Shared
  | Loop
  | Branches
  | { readonly kind: "io" };

/** Numbers a step within its program. Together with the indexes of the enclosing loops, it identifies a logical call. */
interface Sited {
  readonly site: number;
}

/** What a call passes. Its function is always a closure, so calls with equal arguments still have different results. */
export type Arguments = "distinct" | "equal" | "none";

export interface Task extends Sited {
  readonly kind: "task";
  readonly name: string;
  readonly args: Arguments;
  readonly body: Block;
  /** Does I/O after its body, which varies the order in which tasks finish. No durable call follows that I/O. */
  readonly isSlow: boolean;
  /** Fails once after its body, and is retried by its own policy or by that of its node. */
  readonly retriedBy: "task" | "node" | undefined;
}

export interface Subgraph extends Sited {
  readonly kind: "subgraph";
  readonly args: Arguments;
  readonly body: Block;
}

export interface Child extends Sited {
  readonly kind: "child";
  readonly body: Block;
}

export interface Pause extends Sited {
  readonly kind: "question" | "signal" | "sleep";
}

export interface Throw extends Sited {
  readonly kind: "throw";
  readonly errorClass: "Error" | "TypeError" | "RangeError" | "AgentmaticError" | "CustomError";
}

export interface Try extends Sited {
  readonly kind: "try";
  readonly swallowsPauses: boolean;
  readonly body: Block;
  readonly handler: Block;
}

/** Cleans up in a `finally` block, or in a `catch` block that rethrows a pause. */
export interface Guard {
  readonly kind: "guard";
  readonly clause: "catch" | "finally";
  readonly body: Block;
  readonly cleanup: Block;
}

/** Races a call against a signal that never arrives. */
export interface Race extends Sited {
  readonly kind: "race";
  readonly method: "race" | "any";
  readonly winner: Task | Pause;
  readonly isLoserFirst: boolean;
  /** Whether each call is made by an async function, which hides the race from the engine. */
  readonly isWrapped: boolean;
}

/** Concurrent tasks that each begin by awaiting one memoized task. */
export interface Shared {
  readonly kind: "shared";
  readonly memoized: Task;
  readonly users: readonly Task[];
}

/** `all` is `Promise.all`. The other two are `Promise.allSettled`, after which `settled` rethrows a pause. */
export type Join = "all" | "settled" | "settled-swallowing";

export interface Loop {
  readonly kind: "loop";
  readonly count: number;
  readonly join: Join | "sequential";
  readonly body: Block;
}

export interface Branches {
  readonly kind: "branches";
  readonly join: Join;
  readonly branches: readonly Block[];
}

export function blocksOf(step: Step): readonly Block[] {
  if (step.kind === "branches") return step.branches;
  if (step.kind === "try") return [step.body, step.handler];
  if (step.kind === "guard") return [step.body, step.cleanup];
  if (step.kind === "race") return [[step.winner]];
  if (step.kind === "shared") return [[step.memoized], step.users];
  return "body" in step ? [step.body] : [];
}

/** Lists the steps of a block at every depth. */
export function allSteps(block: Block): Step[] {
  return block.flatMap((step) => [step, ...blocksOf(step).flatMap(allSteps)]);
}

export function contains(block: Block, kind: Step["kind"]): boolean {
  return allSteps(block).some((step) => step.kind === kind);
}

export function isConcurrent(step: Step): boolean {
  return step.kind === "branches" || step.kind === "shared" || (step.kind === "loop" && step.join !== "sequential");
}

export function swallowsPauses(step: Step): boolean {
  return step.kind === "try" ? step.swallowsPauses : "join" in step && step.join === "settled-swallowing";
}

export function retriesNode(block: Block): boolean {
  return allSteps(block).some((step) => step.kind === "task" && step.retriedBy === "node");
}

export function hasId({ hasIds, hasPauseIds }: Program, { kind }: Step): boolean {
  return hasIds || (hasPauseIds === true && ["question", "signal", "sleep", "race"].includes(kind));
}

export function usesFreeFunction({ style }: Program, { site }: Sited): boolean {
  return style === "free" || (style === "mixed" && site % 2 === 0);
}

/** Alternates between a sleep that may end while a parent is still in memory, and one that outlasts it. */
export function sleepMs({ site }: Sited): number {
  return site % 3 === 0 ? 20 : 8_000;
}
