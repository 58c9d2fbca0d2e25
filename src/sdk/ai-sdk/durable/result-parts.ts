/**
 * Stores the result of a long call in parts, because the whole would exceed the size limit of a value. Once a call has grown large,
 * each step's record takes what that step has added to the result, and the final value has only the rest.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { RecordedPart, ResultProgress } from "./agent-state.ts";
import type { CallResult } from "./call-protocol.ts";
import type { Fields } from "./fields.ts";
import { omitLocalFields } from "./local-fields.ts";
import { countChars, expandRepeats, shareRepeats } from "./shared-values.ts";
import { toStored } from "./stored-values.ts";

type ResultLists = Pick<CallResult, "steps" | "responseMessages">;

/** A part is stored among the outcomes, so that it shares the tools' outputs with them. */
export const resultPartKey = "result";

/** The result of a call with fewer outcomes fits into one value. */
const maxWholeResultChars = 2_000_000;
/** A smaller result is stored as it is. */
const minSavedResultChars = 1_000_000;

export const noResultParts: ResultProgress = { chars: 0, parts: 0, steps: 0, responseMessages: 0 };

/** Returns the part that the record of these outcomes must hold, if any. */
export function takeResultPart(
  lists: ResultLists,
  outcomes: Fields,
  before: ResultProgress,
  settings: Fields,
): { readonly part?: { readonly number: number; readonly value: unknown }; readonly progress: ResultProgress } {
  const chars = before.chars + countChars(outcomes);
  // The first record may replace those of another call, and a caller collects parts only from records that are appended.
  if (before.chars === 0 || chars <= maxWholeResultChars) return { progress: { ...before, chars } };
  const { steps, responseMessages } = lists;
  return {
    part: { number: before.parts, value: toStored(omitLocalFields(omitStored(lists, before), settings)) },
    progress: { chars, parts: before.parts + 1, steps: steps.length, responseMessages: responseMessages.length },
  };
}

/** Returns the value of the `result` channel. */
export function storeResult(result: CallResult, progress: ResultProgress, settings: Fields): unknown {
  const rest = { ...result, ...omitStored(result, progress), ...(progress.parts > 0 && { partCount: progress.parts }) };
  return shareRepeats(toStored(omitLocalFields(rest, settings)), minSavedResultChars);
}

/** Whether the records lack the first part of this result. */
export function lacksResultParts(stored: unknown, records: readonly RecordedPart[]): boolean {
  return !records.some(({ partNumber }) => partNumber === 0) && Object(expandRepeats(stored)).partCount > 0;
}

/** Returns the whole result in stored form. Throws `DataLoss` if a part is missing. */
export function joinResult(stored: unknown, records: readonly RecordedPart[] = []): unknown {
  const { partCount = 0, ...rest } = expandRepeats(stored) as ResultLists & { readonly partCount?: number };
  const byNumber = new Map(records.map(({ partNumber, outcomes }) => [partNumber, outcomes]));
  const parts = Array.from({ length: partCount }, (_, number) => {
    if (byNumber.has(number)) return (expandRepeats(byNumber.get(number)) as Fields)[resultPartKey] as ResultLists;
    const text = "The call has succeeded, but some of its steps did not reach this caller. Read the thread's messages.";
    throw new AgentmaticError("DataLoss", text);
  });
  const join = (name: keyof ResultLists) => [...parts, rest].flatMap<unknown>((part) => part[name]);
  return { ...rest, steps: join("steps"), responseMessages: join("responseMessages") };
}

function omitStored({ steps, responseMessages }: ResultLists, stored: ResultProgress): ResultLists {
  return { steps: steps.slice(stored.steps), responseMessages: responseMessages.slice(stored.responseMessages) };
}
