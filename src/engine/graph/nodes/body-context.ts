/** Distinguishes a workflow's body (its code outside tasks) from other code with the same `ctx`, within one async context. */
import type { BodyGlobals } from "../../../run/globals/body/body-globals-interface.ts";
import { asyncContext, contextStorage, type NodeContext, runInContext } from "./node-context.ts";

/** As in `StoredOrder`, which this floor may not import. */
type UuidCounts = Readonly<Record<string, readonly [inTick: number, total: number]>>;

/** A call whose outcome a body gets. An answer has only its slot. */
export interface BodyOutcome {
  readonly slot: string;
  readonly seq?: number | undefined;
  readonly fields: { readonly atMs?: number; readonly bodySalt?: string };
  readonly promise?: { readonly isObserved: boolean; readonly hasLostRace: boolean };
}

/** The hooks through which the replay kernel and the SDK report events to the body of a stored workflow. */
export interface WorkflowBody extends BodyGlobals {
  /** Whether the body has read the clock or a random value since its latest outcome. */
  readonly hasReadValues: boolean;
  /** The latest time that the body has read in this turn of the event loop. The duration of a wait counts from it. */
  readonly lastReadMs: number | undefined;
  /** Called before each durable call, in its async context. If it returns an error, the function is closed and the call is not made. */
  beforeCall(): Error | undefined;
  /** Called for each durable call. Returns the counts to store with it, or an error if an earlier execution has stored others. */
  countUuids(findStored: () => UuidCounts | undefined): UuidCounts | Error | undefined;
  /** Called before the function gets an outcome. */
  onOutcome(outcome: BodyOutcome): void;
  /** Records that the body changed another run, so that its next durable call halts it. `effect` completes "The workflow has …". */
  onEffect(effect: string): void;
  /** Called when the body submits a run outside a task. Halts the run and throws, unless the body has already finished. */
  refuseSubmit(): void;
  /** Returns a promise like `work`, after which the body may make durable calls. */
  watchRepeatable<T>(work: Promise<T>): Promise<T>;
}

/** The value that the async context holds when a node's context comes with a body or a branch. */
export interface ContextFrame {
  readonly frameContext: NodeContext;
  readonly body?: WorkflowBody | undefined;
  /** See `enterBranch`. */
  readonly branch?: object | undefined;
}

/** Like `runInContext`, for the function of a workflow. */
export function runInBody<T>(context: NodeContext, body: WorkflowBody, run: () => T): T {
  const storage = asyncContext() && contextStorage();
  const frame: ContextFrame = { frameContext: context, body, branch: undefined };
  return storage ? storage.run(frame, run) : runInContext(context, run);
}

export function currentBody(): WorkflowBody | undefined {
  return currentFrame()?.body;
}

/** Calls `run` with the current context, but not as part of a body. */
export function outsideBody<T>(run: () => T): T {
  const frame = currentFrame();
  return frame?.body
    ? contextStorage()!.run({ frameContext: frame.frameContext, body: undefined, branch: frame.branch }, run)
    : run();
}

/** Sets `currentBranch()` for the rest of the calling function and the async work that it starts. Other branches keep their value. */
export function enterBranch(branch: object): void {
  const storage = contextStorage();
  const value = storage?.getStore() as ContextFrame | undefined;
  if (value) storage!.enterWith({ frameContext: value.frameContext ?? value, body: value.body, branch });
}

export function currentBranch(): object | undefined {
  return currentFrame()?.branch;
}

function currentFrame(): ContextFrame | undefined {
  const value = contextStorage()?.getStore();
  return value?.frameContext ? (value as ContextFrame) : undefined;
}
