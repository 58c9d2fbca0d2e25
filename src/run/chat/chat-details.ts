/** What agents store beside their messages for a chat page. A model gets none of it. */
import { isObject } from "../request/field-validators.ts";

/** What an end user sees instead of a tool's error. */
export const hiddenToolErrorText = "The tool call failed.";

/** A data part of the AI SDK's UI messages. It replaces an earlier one with the same `type` and `id`. */
export interface DataPart {
  readonly type: string;
  readonly id: string;
  readonly data: unknown;
}

/** What a page shows of one tool call, in JSON form. */
export interface CallDetails {
  /** The tool's own result, if the model got another. */
  readonly result?: unknown;
  readonly dataParts?: readonly DataPart[];
}

/** The token counts of the AI SDK's stream parts. */
export interface StepUsage {
  readonly inputTokens: number | undefined;
  readonly inputTokenDetails: Readonly<
    Record<"noCacheTokens" | "cacheReadTokens" | "cacheWriteTokens", number | undefined>
  >;
  readonly outputTokens: number | undefined;
  readonly outputTokenDetails: Readonly<Record<"textTokens" | "reasoningTokens", number | undefined>>;
  readonly totalTokens: number | undefined;
}

/** What `messageMetadata` gets of a model response. */
export interface StepDetails {
  readonly usage: StepUsage;
  readonly finishReason: string;
  readonly modelId: string;
  readonly atMs: number;
}

/** The custom event that shows a page that a tool is running, although the response that calls it is not committed yet. */
export interface ToolStartEvent {
  readonly type: typeof toolStartEventType;
  readonly toolCallId: string;
  readonly toolName: string;
  readonly input: unknown;
}

export const toolStartEventType = "agentmatic.tool-start";

/** The custom event that brings a page a tool's output before its message is stored. */
export interface ToolOutputEvent {
  readonly type: typeof toolOutputEventType;
  readonly toolCallId: string;
  readonly toolName: string;
  readonly input: unknown;
  readonly output: unknown;
  readonly preliminary: boolean;
}

export const toolOutputEventType = "agentmatic.tool-output";

export function isDataEvent(
  event: unknown,
): event is { type: string; id?: unknown; data?: unknown; transient?: unknown } {
  return isObject(event) && typeof event.type === "string" && event.type.startsWith("data-");
}

/** Returns undefined for a value that has no JSON form, which must not fail a tool that has already acted. */
export function toPageJson(value: unknown): unknown {
  try {
    return JSON.parse(JSON.stringify(value ?? null, (_key, item) => (typeof item === "bigint" ? String(item) : item)));
  } catch {
    return undefined;
  }
}

/** Adds token counts, or objects of them. A count that no provider has reported stays undefined. */
export function addCounts<Counts>(a: Counts, b: Counts): Counts {
  if (a === undefined || b === undefined) return a ?? b;
  if (!isObject(a) || !isObject(b)) return (Number(a) + Number(b)) as Counts;
  return Object.fromEntries(Object.keys({ ...a, ...b }).map((name) => [name, addCounts(a[name], b[name])])) as Counts;
}
