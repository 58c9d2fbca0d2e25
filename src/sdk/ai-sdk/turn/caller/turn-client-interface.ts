import type { EntrypointGraph } from "../../../functional/entrypoint.ts";
import type { DurableRunOptions } from "../../durable/durable-agent.ts";

/** The options of a turn's run. Without a `threadId`, the turn gets a new thread and cannot be resumed or stopped. */
export type TurnRunOptions = DurableRunOptions & {
  /** Ends the run after this many milliseconds, including its time in the queue. Default: none. */
  readonly timeout?: number;
};

/** Who asks to resume or stop. Only the turns that were started with the same names are found. */
export type TurnOwner = Pick<DurableRunOptions, "user" | "tenant" | "caller">;

/** Names one turn of a thread, which may have ended. `turnHandler` reads it from the page's request. */
export interface TurnPosition {
  /** The turn's run. Default: the unfinished turns of the thread. */
  readonly runId?: string | undefined;
  /** How many finished steps of that run the page already has. Default: it gets the whole message. */
  readonly steps?: number | undefined;
}

/** Starts, resumes and stops the turns of one definition. */
export interface TurnClient<Input, Result> {
  /**
   * Starts a turn, and resolves with its body's `Response` or data. Input that equals that of an unfinished turn on the thread
   * joins that turn, and other input waits for it. The turn continues if the response is not read.
   *
   * @throws `InvalidArgument` with the path of a value that is not data, or the run's error if it ends before its body has returned.
   */
  (input: Input, options?: TurnRunOptions): Promise<Result>;
  /** Returns the response of the owner's turn at `position`, or else of their oldest unfinished one. Without such a turn, its status is 204. */
  resume(threadId: string, owner?: TurnOwner, position?: TurnPosition): Promise<Response>;
  /** Cancels the owner's turn at `position`, or else their unfinished turns on the thread. It does not wait for them to end. */
  stop(threadId: string, owner?: TurnOwner, position?: TurnPosition): Promise<void>;
}

/** The result of `durableTurn`. List it in `createApp`, or export it for workers to serve. */
export interface DurableTurn<Input, Result> extends TurnClient<Input, Result> {
  /** The underlying workflow. */
  readonly graph: EntrypointGraph<Input, unknown>;
}
