/** Tells a workflow's body, which is its code outside its tasks, from other code with the same `ctx`. It needs no second async context. */
import type { BodyGlobals } from "../../../run/globals/body/body-globals-interface.ts";
import { asyncContext, contextStorage, type NodeContext, runInContext } from "./node-context.ts";

/** What the kernel of replay and the SDK tell the body of a stored workflow. */
export interface WorkflowBody extends BodyGlobals {
  /** Called before each durable call, in its async context. An error closes the function instead. */
  beforeCall(): Error | undefined;
  /** Called before the function gets an outcome. `atMs` is when that was stored, and is undefined for an answer. */
  onOutcome(slot: string, atMs: number | undefined): void;
  /** Notes that the body has changed another run, which halts it at its next durable call. `effect` completes "The workflow has". */
  onEffect(effect: string): void;
  /** Halts the run and throws, except in code that the finished body has left behind. */
  refuseSubmit(): void;
  /** Returns a promise like `work`, after which the body may make durable calls. */
  watchRepeatable<T>(work: Promise<T>): Promise<T>;
}

/** What the async context holds instead of a bare context. */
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

/** Marks the rest of the calling function, and what it starts, with a value. Other branches of the same node do not see it. */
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
