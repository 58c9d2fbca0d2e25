/** Collects the events of one call, and turns them and the end of its run into what the SDK's own call would give. */
import type { ToolSet } from "ai";
import type { InvokeConfig } from "../../../state-graph/config/invoke-config.ts";
import type { CallEvent, CallResult, LocalCaller, StreamPart } from "../call-protocol.ts";
import type { Fields } from "../fields.ts";
import { CallbackReceiver } from "./callback-receiver.ts";
import { PartLog } from "./part-log.ts";
import { type RestoreOptions, restorePart, restoreResult, toStreamParts } from "./restore-result.ts";

type End = Extract<CallEvent, { type: "end" }>;

export class CallFollower implements LocalCaller {
  readonly functions: Fields;
  readonly callbacks: CallbackReceiver;
  /** Resolves at the first part, by which time the call has been accepted. */
  readonly started: Promise<void>;
  /** The tools of the call, without their code. */
  tools: ToolSet | undefined;
  readonly log: PartLog = new PartLog();
  readonly #options: RestoreOptions;
  readonly #onStarted: () => void;
  /** Undefined after a gap, until another execution starts. */
  #nextIndex: number | undefined;
  #end: End | undefined;
  #uncommittedResult: CallResult | undefined;

  constructor(functions: Fields, options: RestoreOptions, { threadId }: InvokeConfig) {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.started = promise;
    this.#onStarted = resolve;
    this.functions = functions;
    this.#options = options;
    this.callbacks = new CallbackReceiver(functions, options, threadId);
  }

  receive(event: CallEvent): void {
    if (event.type === "end") this.#end = event;
    else if (event.type === "result") this.#uncommittedResult = event.result;
    else if (event.type === "tools") this.tools = event.tools as ToolSet;
    else if (event.type === "callback") this.callbacks.receive(event.name, event.event as Fields, event.key);
    else if (event.type === "failed") this.callbacks.onExecutionFailed(event.callbackKeys);
    else this.#addPart(event.index, event.part);
  }

  /** @param readStored Returns the result from the thread's state. */
  async succeed(readStored: () => CallResult): Promise<Fields> {
    const result = this.#uncommittedResult ?? readStored();
    await this.callbacks.idle;
    this.callbacks.checkResult(result);
    if (result.initialParts.length > 0 && this.log.parts.at(-1)?.type !== "finish") {
      this.log.restart();
      for (const part of toStreamParts(result)) this.log.add(restorePart(part, this.#options));
    }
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
    if (!end && !signal?.aborted) this.log.failure = { error };
    await this.callbacks.idle;
    this.log.close(end?.isStreamBroken ? { error } : {});
    if (!end?.result && !signal?.aborted) this.callbacks.checkFailure(runError);
    if (!end?.result || signal?.aborted) throw error;
    this.callbacks.checkResult(end.result);
    return restoreResult(end.result, this.#options);
  }

  #addPart(index: number, part: StreamPart): void {
    if (index === 0) {
      this.log.restart();
      this.#end = this.#uncommittedResult = undefined;
    }
    this.#nextIndex = index === 0 || index === this.#nextIndex ? index + 1 : undefined;
    if (this.#nextIndex !== undefined) this.log.add(restorePart(part, this.#options));
    this.#onStarted();
  }
}
