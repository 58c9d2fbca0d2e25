/** Collects the events of one call, and turns them and the end of its run into what the SDK's own call would give. */
import type { ToolSet } from "ai";
import { AgentmaticError } from "../../../../errors.ts";
import type { InvokeConfig } from "../../../state-graph/invoke-config.ts";
import type { CallEvent, CallResult, LocalCaller, StreamPart } from "../call-protocol.ts";
import type { Fields } from "../fields.ts";
import { PartLog } from "./part-log.ts";
import { type RestoreOptions, restoreEvent, restorePart, restoreResult, toStreamParts } from "./restore-result.ts";

type End = Extract<CallEvent, { type: "end" }>;

export class CallFollower implements LocalCaller {
  readonly functions: Fields;
  /** Resolves at the first part, by which time the call has been accepted. */
  readonly started: Promise<void>;
  /** The tools of the call, without their code. */
  tools: ToolSet | undefined;
  readonly log: PartLog = new PartLog();
  readonly #options: RestoreOptions;
  readonly #threadId: string | undefined;
  readonly #onStarted: () => void;
  /** Undefined after a gap, until another execution starts. */
  #nextIndex: number | undefined;
  #end: End | undefined;
  /** Set if a callback has read a field that only the executing process has. */
  #callbackError: AgentmaticError | undefined;
  #callbacks: Promise<unknown> = Promise.resolve();
  readonly #receivedKeys: Set<string> = new Set();

  constructor(functions: Fields, options: RestoreOptions, { threadId }: InvokeConfig) {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.started = promise;
    this.#onStarted = resolve;
    this.functions = functions;
    this.#options = options;
    this.#threadId = threadId;
  }

  receive(event: CallEvent): void {
    if (event.type === "end") this.#end = event;
    else if (event.type === "tools") this.tools = event.tools as ToolSet;
    else if (event.type === "callback") this.#notify(event.name, event.event as Fields, event.key);
    else this.#addPart(event.index, event.part);
  }

  /** @param readStored Returns the result from the thread's state. */
  async succeed(readStored: () => CallResult): Promise<Fields> {
    const result = this.#end?.result ?? readStored();
    if (result.initialParts.length > 0 && this.log.parts.at(-1)?.type !== "finish") {
      this.log.restart();
      for (const part of toStreamParts(result)) this.log.add(restorePart(part, this.#options));
    }
    await this.#callbacks;
    this.#checkCallbacks(result);
    this.log.close({});
    return restoreResult(result, this.#options);
  }

  /** A stream whose model fails after some steps still has a result. */
  async fail(runError: unknown, signal: AbortSignal | undefined): Promise<Fields> {
    const end = this.#end;
    const error = signal?.aborted ? signal.reason : end && "error" in end ? end.error : runError;
    const hasFinalPart = this.log.parts.some(({ type }) => type === "error" || type === "abort");
    if (!(hasFinalPart && end) && !end?.isStreamBroken) {
      this.log.append(signal?.aborted ? { type: "abort", reason: String(error) } : { type: "error", error });
    }
    await this.#callbacks;
    this.log.close(end?.isStreamBroken ? { error } : {});
    if (!end?.result || signal?.aborted) throw error;
    this.#checkCallbacks(end.result);
    return restoreResult(end.result, this.#options);
  }

  #addPart(index: number, part: StreamPart): void {
    if (index === 0) {
      this.log.restart();
      this.#end = undefined;
    }
    this.#nextIndex = index === 0 || index === this.#nextIndex ? index + 1 : undefined;
    if (this.#nextIndex !== undefined) this.log.add(restorePart(part, this.#options));
    this.#onStarted();
  }

  /** No execution follows the last one, so nothing sends its lost events again. */
  #checkCallbacks({ callbackKeys = [] }: CallResult): void {
    if (this.#callbackError) throw this.#callbackError;
    const field = callbackKeys.find((key) => !this.#receivedKeys.has(key))?.split("/")[0];
    if (!field) return;
    const text = `${field}: the run has ended, but this callback has missed an event, which was lost with a worker or sent to an earlier call with this runId. Do not repeat the call: its messages are on thread "${this.#threadId}". Set callbacks that must not miss events on the agent.`;
    throw new AgentmaticError("FailedPrecondition", text, {
      details: { reason: "callbacks-missed", field, ...(this.#threadId && { threadId: this.#threadId }) },
    });
  }

  /** As in the SDK, callbacks run in order, and their own errors do not affect the call. */
  #notify(name: string, event: Fields, key: string): void {
    if (this.#receivedKeys.has(key)) return;
    this.#receivedKeys.add(key);
    const callback = this.functions[name] as (event: Fields) => unknown;
    this.#callbacks = this.#callbacks
      .then(() => callback(restoreEvent(event, this.#options)))
      .catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "Unsupported")) this.#callbackError ??= thrown;
      });
  }
}
