/** A captured model call, as workers record it and the runs API returns it. */
import type { Json } from "../request/json-types.ts";

/** Selects a captured model call. */
export interface ModelCallRequest {
  /** The run whose timeline has the call. */
  readonly runId: string;
  /** The `callId` of the call's timeline span. */
  readonly callId: string;
  /** Rejects the call if the run's residency rule excludes this region. The server sets it from the caller's headers. */
  readonly readerRegion?: string | undefined;
}

/** One request to a model, and its result. Agents use the AI SDK's formats, and hosted graphs use LangChain's. */
export interface ModelCall {
  readonly provider: string;
  readonly model: string;
  /** The agent or graph that made the call. */
  readonly graph: string;
  readonly node: string;
  /** The messages that the provider package received, after trimming and summarization. */
  readonly prompt: readonly Json[];
  readonly tools: readonly Json[];
  readonly settings: Json;
  /** The model's message. Absent if the call failed. */
  readonly response?: Json;
  readonly finishReason?: string;
  readonly warnings: readonly Json[];
  /** The provider's token counts, including cached and reasoning tokens. */
  readonly usage?: Json;
  readonly error?: { readonly message: string; readonly status?: number };
}

/** A model call before redaction. It may contain credentials, and values that are not JSON. */
export interface ObservedModelCall extends Pick<ModelCall, "provider" | "model" | "graph" | "node"> {
  readonly prompt: readonly unknown[];
  readonly tools?: readonly unknown[] | undefined;
  readonly settings: object;
  readonly response?: unknown;
  readonly finishReason?: string | undefined;
  readonly warnings?: readonly unknown[] | undefined;
  readonly usage?: unknown;
  readonly thrown?: unknown;
  /** The model of a failed call, whose key is removed from the error. */
  readonly client?: unknown;
  /** Set if the messages quote other data as free text, which redaction paths cannot match. */
  readonly quotesData?: boolean | undefined;
}

/** Stores the model calls of one run attempt. A failure to store one never fails the run. */
export interface ModelCallSink {
  /** Starts storing a call and returns its ID, or undefined if it was dropped. */
  capture(observe: () => ObservedModelCall): string | undefined;
  /** Waits a limited time for the writes in progress, if there are any. Never rejects. */
  flush(): Promise<void> | undefined;
}
