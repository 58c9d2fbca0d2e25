/** Gives the callbacks of one call each event once, whichever executions send it, and reports the events that they have missed. */
import { currentContextOrNone, type NodeContext, runInContext } from "../../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, type ErrorCode } from "../../../../errors.ts";
import { emitWarning } from "../../../../util/optional-runtime-apis.ts";
import { type CallResult, callCallbacks } from "../call-protocol.ts";
import type { Fields } from "../fields.ts";
import { type RestoreOptions, restoreEvent } from "./restore-result.ts";

/** These refuse a call before its agent starts. The same errors from a tool would arrive as `NodeFailed`. */
const refusalCodes: readonly ErrorCode[] = [
  "InvalidArgument",
  "AlreadyExists",
  "Conflict",
  "ThreadBusy",
  "Unauthenticated",
  "PermissionDenied",
];

export class CallbackReceiver {
  readonly #functions: Fields;
  readonly #options: RestoreOptions;
  readonly #threadId: string | undefined;
  /** Otherwise a graph that a callback invokes would become a subgraph of the node that has sent the event. */
  readonly #callerContext: NodeContext | undefined = currentContextOrNone();
  readonly #receivedKeys: Set<string> = new Set();
  /** The keys of all events of the latest execution, if it has reported its failure. */
  #keysAtFailure: readonly string[] | undefined;
  /** Set if a callback has read a field that only the executing process has. */
  #error: AgentmaticError | undefined;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(functions: Fields, options: RestoreOptions, threadId: string | undefined) {
    this.#functions = functions;
    this.#options = options;
    this.#threadId = threadId;
  }

  get idle(): Promise<unknown> {
    return this.#queue;
  }

  markReceived(key: string): void {
    this.#receivedKeys.add(key);
  }

  /** As in the SDK, callbacks run in order, and their own errors do not affect the call. */
  receive(name: string, event: Fields, key: string): void {
    this.#keysAtFailure = undefined;
    if (this.#receivedKeys.has(key)) return;
    this.markReceived(key);
    const callback = this.#functions[name] as (event: Fields) => unknown;
    const run = async () => await callback(restoreEvent(event, this.#options));
    this.#queue = this.#queue
      .then(() => runInContext(this.#callerContext, run))
      .catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "Unsupported")) this.#error ??= thrown;
      });
  }

  onExecutionFailed(keys: readonly string[]): void {
    this.#keysAtFailure = keys;
  }

  /** No execution follows the last one, so nothing sends its lost events again. */
  checkResult({ callbackKeys = [] }: CallResult): void {
    if (this.#error) throw this.#error;
    const field = this.#findMissed(callbackKeys);
    if (!field) return;
    const text = `${field}: the run has ended, but this callback has missed an event, which stayed in another process or went to an earlier call with this runId. Do not repeat the call: its messages are on thread "${this.#threadId}". Set callbacks that must not miss events on the agent.`;
    this.#error = new AgentmaticError("FailedPrecondition", text, {
      details: { reason: "callbacks-missed", field, ...(this.#threadId && { threadId: this.#threadId }) },
    });
    throw this.#error;
  }

  /** Only warns, because another error would hide why the call has failed. */
  checkFailure(runError: unknown): void {
    if (runError === this.#error || (this.#receivedKeys.size === 0 && AgentmaticError.is(runError, ...refusalCodes)))
      return;
    const names = Object.keys(this.#functions).filter((name) => callCallbacks.has(name));
    const field = this.#keysAtFailure ? this.#findMissed(this.#keysAtFailure) : names.join(", ");
    if (!field || this.#threadId === undefined) return;
    emitWarning(
      `${field}: may have missed events of the failed call on thread "${this.#threadId}". Read the thread's messages, or set callbacks that must not miss events on the agent.`,
    );
  }

  #findMissed(keys: readonly string[]): string | undefined {
    return keys.find((key) => !this.#receivedKeys.has(key))?.split("/")[0];
  }
}
