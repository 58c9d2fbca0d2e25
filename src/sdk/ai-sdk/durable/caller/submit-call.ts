/** Decides the thread of a call, and where its run stores the call's messages and options. */
import type { ModelMessage } from "ai";
import { invalid } from "../../../../errors.ts";
import { systemPorts } from "../../../../ports.ts";
import { callOptionsKey } from "../../../../run/call-options.ts";
import { tenantOf } from "../../../../run/owner.ts";
import { hashJson } from "../../../../run/request/metadata.ts";
import { checkSteeringRequest } from "../../../../run/request/steering-request.ts";
import type { InvokeConfig } from "../../../state-graph/config/invoke-config.ts";
import type { CallRequest } from "../agent-state.ts";
import { createThreadId } from "../approval-ids.ts";
import type { CallParameters } from "../call-protocol.ts";
import {
  describeHistory,
  messagesOfCall,
  splitHistory,
  type ThreadMessage,
  toThreadMessages,
} from "../execution/thread-messages.ts";
import type { AiSdk } from "../load-ai-sdk.ts";
import { fromStored, toComparable, toStored } from "../stored-values.ts";
import type { CallTarget } from "./call-target.ts";
import { findApprovalThread } from "./find-approval-thread.ts";

export interface Call {
  readonly mode: CallRequest["mode"];
  readonly parameters: CallParameters;
  readonly callbacks: readonly string[];
  readonly config: InvokeConfig;
}

export interface Submission {
  readonly input: { readonly call: CallRequest; readonly messages?: readonly ThreadMessage[] };
  readonly config: InvokeConfig;
}

/** For an agent with a store. */
export async function toSubmission({ graph }: CallTarget, call: Call, sdk: AiSdk): Promise<Submission> {
  const { options, ...parameters } = call.parameters;
  const { threadId, messages, ...request } = await placeCall(graph, parameters, call.config, sdk);
  const stored = toStored(options);
  const context = options === undefined ? undefined : { ...call.config.context, [callOptionsKey]: { options: stored } };
  const caller = {
    id: identifyCaller(graph.name, call.config, listDifferences(call.config, stored)),
    callbacks: call.callbacks,
  };
  return {
    input: {
      call: { mode: call.mode, ...request, caller, ...(context && { optionsIn: "call" }) },
      ...(messages && { messages }),
    },
    config: { ...call.config, threadId, ...(context && { context }) },
  };
}

/** The SDK's own helpers, such as `createAgentUIStream`, know nothing of threads and pass the whole history. */
async function placeCall(
  graph: CallTarget["graph"],
  parameters: CallParameters,
  config: InvokeConfig,
  sdk: AiSdk,
): Promise<
  Pick<CallRequest, "parameters" | "history" | "approvalThreadId"> & { threadId: string; messages?: ThreadMessage[] }
> {
  const { prompt: _prompt, messages: _messages, ...rest } = parameters;
  if (config.whenBusy === "steer") {
    if (config.threadId === undefined) throw invalid("threadId", 'is required with whenBusy: "steer"');
    // Another run can take only a message that is in the input's `messages`. A system message would be left out silently.
    const given = fromStored(toStored(messagesOfCall(parameters)), sdk) as ModelMessage[];
    checkSteeringRequest({ messages: given }, undefined, undefined);
    return { threadId: config.threadId, parameters: toStored(rest), messages: toThreadMessages(given) };
  }
  if (config.threadId !== undefined) return { threadId: config.threadId, parameters: toStored(parameters) };
  const readMessages = async (threadId: string) =>
    (await graph.getState({ ...config, threadId }))?.values.messages ?? [];
  const asking = await findApprovalThread(messagesOfCall(parameters), readMessages);
  if (asking) {
    const { threadId, messages, answer } = asking;
    // The thread changes while the call runs, and a repeated call must have the same input.
    const history = describeHistory(parameters, config.runId === undefined ? messages : []);
    return { threadId, approvalThreadId: threadId, parameters: toStored({ ...rest, messages: [answer] }), history };
  }
  const threadId = config.runId ?? createThreadId();
  const split = splitHistory(parameters, sdk);
  return { threadId, approvalThreadId: threadId, parameters: toStored(split ? rest : parameters), ...split };
}

/** A repeated `runId` must not join the run of another owner, or with other options. Neither is otherwise part of the input. */
function listDifferences({ runId, user, ...config }: InvokeConfig, options: unknown): string[] {
  const tenant = tenantOf({ ...config, user });
  if ((user ?? tenant ?? options) === undefined || runId === undefined) return [];
  return [hashJson([runId, user ?? null, tenant ?? null, toComparable(options)], 32)];
}

/**
 * The ID is part of the run's input, which must be the same if the call is repeated with its `runId` or by a replay. A
 * `runId` alone is unique only within one store, whereas `localCallers` is shared by the whole process.
 */
function identifyCaller(name: string, { threadId, runId }: InvokeConfig, differences: readonly string[]): string {
  return runId === undefined ? systemPorts.ids.next() : JSON.stringify([name, threadId, runId, ...differences]);
}
