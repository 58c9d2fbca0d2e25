/** What a task attempt and the replay layer (`src/engine/replay`) tell each other about a call. */
import type { CallSignature, StoredCall } from "../durable-calls/call-signature.ts";
import type { CallCode } from "../replay/retries/calls-after-failures.ts";

/** Each kind has its own sequence of positions. Questions count as waits. */
export type CallKind = "task" | "subgraph" | "wait";

/** A call of `ctx.task`, `ctx.invoke`, `ctx.interrupt` or a durable wait. */
export interface CallRequest<Attempt> {
  readonly kind: CallKind;
  /** The name of the task or graph, or that of the method for a wait. */
  readonly name: string;
  readonly args: readonly unknown[];
  readonly id: string | undefined;
  /** The function of a task, or the plan of a subgraph. */
  readonly run?: unknown;
  /** Present if this or an earlier attempt may have made a call after a failure. */
  readonly code?: CallCode | undefined;
  /** The innermost frames of a call without an `id`, if the run is stored or strict. */
  readonly trace?: Error | undefined;
  /** The attempt whose `ctx` was used. It encloses the calling attempt, or is that attempt. */
  readonly contextOwner: Attempt;
  /** The number of positions that the call takes. Default: 1. */
  readonly width?: number;
  /** Set for a subgraph with `checkpointer: true`, whose namespace outlives the task. */
  readonly sharesState?: boolean;
}

/** A position in the sequence of the call's kind, or a label for a call that takes no position. */
export type Slot = number | string;

/** Identifies a call. Its stored result, namespace, interrupt ID and idempotency key all derive from this. */
export interface CallIdentity<Attempt> {
  readonly owner: Attempt;
  readonly slot: Slot;
  /** Replaces the ID that the owner and slot give a task, if another task made the call first (`shared-calls.ts`). */
  readonly sharedId?: string;
  readonly signature?: CallSignature;
  /** Throws unless the stored call at this slot may be replayed for this call. */
  readonly verify?: (stored: StoredCall) => void;
}

/** A task in doubt gets the stored result with the first reason, and runs as a new call with the second. */
export type RetryProblem = "replay-after-failure" | "replay-both-paths";

export type Outcome = { readonly value: unknown } | { readonly thrown: unknown };

/** Makes one attempt's calls repeatable. Only stored runs and strict graphs load an implementation. */
export interface Replay<Attempt> {
  call<T>(request: CallRequest<Attempt>, start: (identity: CallIdentity<Attempt>) => Promise<T>): Promise<T>;
  /** Like `call`, for the synchronous `ctx.interrupt`. */
  ask<T>(request: CallRequest<Attempt>, start: (identity: CallIdentity<Attempt>) => T): T;
  /** Called when one of the attempt's tasks gets the attempt's idempotency key instead of its own. */
  onKeyRead(task: Attempt): void;
  /** Called when a task may or may not repeat one that followed a failure. */
  onRetryProblem(reason: RetryProblem, name: string): void;
  /** Called before a function of the attempt starts: the node, an edge or a tool. */
  onStart(): void;
  /** Takes what that function returned or threw, and returns what counts as its outcome. */
  settle(outcome: Outcome): Outcome | Promise<Outcome>;
}
