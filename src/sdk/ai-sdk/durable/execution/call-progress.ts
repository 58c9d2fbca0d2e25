/** Reads from a thread's state how far its call has come, and writes what a step adds to that. */
import { Overwrite } from "../../../../engine/graph/command.ts";
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import type { CallProgress, CallRequest, DurableState, StepRecord } from "../agent-state.ts";
import type { Fields } from "../fields.ts";
import { initialStep } from "../recording/call-recorder.ts";
import { resultPartKey } from "../result-parts.ts";
import { expandRepeats, shareRepeats } from "../shared-values.ts";

export interface CurrentCall {
  readonly isNew: boolean;
  readonly request: CallRequest;
  readonly progress: Omit<CallProgress, "request" | "outcomes">;
  /** The records of its committed steps. */
  readonly records: readonly StepRecord[];
}

const minSavedChars = 2_048;

/** Input without a `call`, such as a chat's, takes the agent's call options from the run's context. */
export function readCurrentCall(state: DurableState, context: NodeContext): CurrentCall {
  const { call, messages } = state;
  const committed = call ? undefined : readCommittedCall(state);
  if (committed && continuesCall(committed, messages)) return committed;
  const request = call ?? (committed && followingCall(committed.request)) ?? requestFromContext(context);
  const lengths = { historyLength: messages.length, threadLength: messages.length, responseLength: 0 };
  const progress = { seed: context.idempotencyKey, ...lengths, nextStep: initialStep };
  return { isNew: true, request, progress, records: [] };
}

export function readOutcomes({ records }: CurrentCall): Fields {
  const { [resultPartKey]: _part, ...all } = Object.assign(
    {},
    ...records.map(({ outcomes }) => expandRepeats(outcomes)),
  );
  return all;
}

/** Returns the update of `stepRecords` that adds a step's outcomes. */
export function addStepRecord(
  { request, records }: CurrentCall,
  outcomes: Fields,
  part: { readonly number: number; readonly value: unknown } | undefined,
  { stepRecords = [] }: DurableState,
): readonly StepRecord[] | Overwrite<readonly StepRecord[]> {
  const record = {
    ...(records.length === 0 && { request }),
    ...(part && { partNumber: part.number }),
    outcomes: shareRepeats(part ? { ...outcomes, [resultPartKey]: part.value } : outcomes, minSavedChars),
  };
  if (records === stepRecords) return [record];
  return stepRecords.length === 0 ? [...records, record] : new Overwrite([...records, record]);
}

/** Returns a call that continues the thread with the same options. */
export function followingCall(request: CallRequest): CallRequest {
  const { mode, parameters, optionsIn, optionsRunId, caller, followsCaller } = request;
  const { options, timeout } = parameters as Fields;
  const origin = (caller ?? followsCaller) && { followsCaller: true as const };
  return {
    mode,
    parameters: { options, timeout },
    ...(optionsIn && { optionsIn }),
    ...(optionsRunId && { optionsRunId }),
    ...origin,
  };
}

/** A caller awaits the whole call, which therefore continues after a steering message. In a chat, each message gets its own answer. */
function continuesCall(
  { request, progress: { threadLength } }: CurrentCall,
  messages: DurableState["messages"],
): boolean {
  if (!request.caller || messages.length < threadLength) return messages.length === threadLength;
  return messages.slice(threadLength).every(({ role }) => role === "user");
}

function requestFromContext({ context }: NodeContext): CallRequest {
  return { mode: "stream", parameters: {}, ...(context.options !== undefined && { optionsIn: "context" }) };
}

function readCommittedCall({ progress: stored, stepRecords = [] }: DurableState): CurrentCall | undefined {
  if (!stored) return undefined;
  const { request, outcomes, ...progress } = stored;
  const records = request ? [{ request, outcomes }] : stepRecords;
  return { isNew: false, request: records[0]!.request!, progress, records };
}
