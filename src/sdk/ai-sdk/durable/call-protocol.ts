/** What the caller of a durable agent and the process that executes its call exchange. */
import type { ModelMessage, TextStreamPart, ToolSet } from "ai";
import type { Fields } from "./fields.ts";

export type StreamPart = TextStreamPart<ToolSet>;

export interface CallParameters {
  readonly prompt?: string | readonly ModelMessage[];
  readonly messages?: readonly ModelMessage[];
  readonly options?: unknown;
  readonly timeout?: unknown;
}

/** What the SDK's result classes are rebuilt from. */
export interface CallResult {
  readonly steps: readonly Fields[];
  readonly responseMessages: readonly ModelMessage[];
  readonly totalUsage: unknown;
  readonly stoppedBy: unknown;
  readonly finishReason: unknown;
  readonly rawFinishReason: unknown;
  readonly output: { readonly value: unknown } | { readonly error: unknown };
  /** The stream parts that precede the first step, such as the results of approved tools. */
  readonly initialParts: readonly StreamPart[];
  /** The keys of the callback events that the caller must have received. */
  readonly callbackKeys?: readonly string[];
}

export type CallEvent =
  /** Each execution of a call sends its parts from the start, and numbers them from 0. */
  | { readonly type: "part"; readonly index: number; readonly part: StreamPart }
  /** The type of each tool, on which the form of UI chunks depends. */
  | { readonly type: "tools"; readonly tools: Readonly<Record<string, { readonly type?: string }>> }
  /** `key` is the same in each execution that sends the event. */
  | { readonly type: "callback"; readonly name: string; readonly event: unknown; readonly key: string }
  /** The execution ends the call without a stored result, after sending the callback events with these keys. */
  | { readonly type: "failed"; readonly callbackKeys: readonly string[] }
  /** The SDK's own objects, for a caller in this process. They count only once the run has stored its result. */
  | { readonly type: "result"; readonly result: CallResult }
  /** The call has failed. `error` is what the SDK's call, or the promises of its stream, rejected with. */
  | { readonly type: "end"; readonly result?: CallResult; readonly error?: unknown; readonly isStreamBroken?: boolean };

/** The callbacks that the SDK takes for one call of an agent. A replay reproduces their events, unlike those of `onChunk` or `onError`. */
export const callCallbacks: ReadonlySet<string> = new Set([
  ...["onStart", "onStepStart", "onToolExecutionStart", "onToolExecutionEnd", "onStepEnd", "onEnd"],
  ...["onStepFinish", "onFinish", "experimental_onStart", "experimental_onStepStart"],
  ...["experimental_onToolCallStart", "experimental_onToolCallFinish"],
]);

/** A caller in the executing process, which gets the SDK's own objects instead of copies. */
export interface LocalCaller {
  /** The call's callbacks and `experimental_transform`. */
  readonly functions: Fields;
  readonly callbacks: {
    /** Resolves once the callbacks have handled the events passed to `receive`. */
    readonly idle: Promise<unknown>;
    /** Reports an event for which the execution calls the callback itself. */
    markReceived(key: string): void;
  };
  receive(event: CallEvent): void;
}

// Stored on globalThis, because an app's caller and its worker may be in different bundles.
const callersKey = Symbol.for("agentmatic.localCallers");
const globals = globalThis as { [callersKey]?: Map<string, LocalCaller> };
globals[callersKey] ??= new Map();

export const localCallers: Map<string, LocalCaller> = globals[callersKey];

/** The `type` of the custom stream events that carry a `CallEvent` to another process. */
export const callEventType = "agentmatic.call";

/**
 * Returns the private symbol under which a tool call keeps its input from before the schema's transforms. A page needs that input to
 * answer an approval.
 */
export function findRawInputKey(toolCall: object): symbol | undefined {
  return Object.getOwnPropertySymbols(toolCall).find(
    ({ description }) => description === "ai-sdk-tool-call-input-schema-input",
  );
}
