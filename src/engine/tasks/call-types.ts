/** What a task attempt and the replay layer (`src/engine/replay`) exchange about a call. */
import type { CallSignature, EarlierCall, PrecedingFailure, StoredCall } from "../durable-calls/call-signature.ts";
import type { Callee } from "../graph/nodes/function-identity.ts";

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
  readonly run?: Callee | undefined;
  /** The stack trace of a call that a replay may have to compare. */
  readonly trace?: Error | undefined;
  /** Set if this or an earlier attempt may have made a call after a failure. Other traces have only the innermost frames. */
  readonly hasFullTrace?: boolean;
  /** The attempt whose `ctx` was used. It encloses the calling attempt, or is that attempt. */
  readonly contextOwner: Attempt;
  /** The number of positions that the call takes. Default: 1. */
  readonly width?: number;
  /** Set for a subgraph with `checkpointer: true`, whose namespace outlives the task. */
  readonly sharesState?: boolean;
  /** See `TaskOptions.concurrency`. */
  readonly concurrency?: number;
}

/** A position in the sequence of the call's kind, or a label for a call that takes no position. */
export type Slot = number | string;

/** Identifies a call. Its stored result, namespace, interrupt ID and idempotency key all derive from this. */
export interface CallIdentity<Attempt> {
  readonly owner: Attempt;
  readonly slot: Slot;
  /** Replaces the ID that the owner and slot give a task, if another task made the call first (`shared-calls.ts`). */
  readonly sharedId?: string;
  /** Added to the owner's failure count, each change of which restarts a completed subgraph. */
  readonly restarts?: number;
  readonly signature?: CallSignature;
  /** Set if the same attempt has started this task before, and its paused retry is now due. */
  readonly isRestarted?: boolean;
  /** Gives a task's result its sequence number, just before it is stored. */
  readonly takeSeq?: () => number;
  /** Set if `signature` is filled in later. */
  readonly signatureReady?: Promise<unknown> | undefined;
  /** Set if the task starts while its signature is being stored. Its own calls and its result wait for that. */
  readonly signatureSaved?: Promise<unknown> | undefined;
  /** Called before a task's function runs, or a subgraph reads its input. Throws if it must not start. */
  readonly onStart?: () => void;
  readonly after?: PrecedingFailure | undefined;
  /** Whether the task with this ID handled a failure that has not recurred, so that this call needs another ID. */
  readonly isOtherCall?: (earlier: EarlierCall, id: string) => boolean;
  /** Throws unless the stored call at this slot may be replayed for this call. */
  readonly verify?: (stored: StoredCall) => void;
}

export type Outcome = { readonly value: unknown } | { readonly thrown: unknown };

/** Makes one attempt's calls repeatable. The optional members serve the checks of positional replay. */
export interface Replay<Attempt> {
  call<T>(request: CallRequest<Attempt>, start: (identity: CallIdentity<Attempt>) => Promise<T>): Promise<T>;
  /** Like `call`, for the synchronous `ctx.interrupt`. */
  ask<T>(request: CallRequest<Attempt>, start: (identity: CallIdentity<Attempt>) => T): T;
  /** Whether an earlier execution made this subgraph call, and the function has now ended before its branch could repeat it. */
  hasUnrepeatedSubgraph?(graph: string, input: unknown): boolean;
  /** Called when one of the attempt's tasks gets the attempt's idempotency key instead of its own. */
  onKeyRead?(task: Attempt): void;
  /** Called when one of the attempt's tasks or subgraphs reads an idempotency key, which depends on the position of that call. */
  onPositionUsed?(inner: Attempt): void;
  /** Called when the attempt's own idempotency key is read in a subgraph. Throws if it may belong to another request. */
  checkKey?(): void;
  /** In a restarted subgraph, returns the slot that a call had in the first invocation. */
  firstSlot?(kind: CallKind, slot: Slot): Slot | undefined;
  /** How many of the attempt's `children` had started when it began to pause. Later ones ask their questions after the resume. */
  readonly reportedChildren?: number | undefined;
  onChildSettled?(): void;
  /** Under named replay, whether the function has got the failure of a call. */
  readonly hasFailedCall?: boolean;
  /** Under named replay, how many of the function's calls are running or about to be delivered. */
  readonly activeCallCount?: number;
  /** Called before a function of the attempt starts: the node, an edge or a tool. */
  onStart(): void;
  /** Takes what that function returned or threw, and returns what counts as its outcome. */
  settle(outcome: Outcome): Outcome | Promise<Outcome>;
}

export type OpenReplay = <Attempt>(attempt: Attempt) => Replay<Attempt>;
