/** Runs one model turn: builds the prompt, checks the budget, and calls the model until it has a usable message. */

import { isOverwrite, Overwrite } from "../../../engine/graph/command.ts";
import type { Budget, NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError } from "../../../errors.ts";
import { addCounts, type StepDetails } from "../../../run/chat/chat-details.ts";
import { repeatStaffRequests } from "../../../run/chat/repeat-staff-requests.ts";
import { onlyRepeatsCalls } from "../../../run/chat/unfinished-calls.ts";
import { requestedChatDetails, toStepUsage } from "../collect-chat-details.ts";
import { ContextWindow } from "../context/context-window.ts";
import type { ContextWindowSettings } from "../context/context-window-options.ts";
import { type AgentMessage, getToolCalls, textOf, userMessage } from "../messages.ts";
import type { ModelRequest } from "../model/adapt-request.ts";
import type { ModelRequestOptions, ModelResponse } from "../model/request-model.ts";
import { AssistantMessageStream } from "../model/response/assistant-message-stream.ts";
import type { StructuredOutput } from "../model/response/structured-output.ts";
import type { AssistantMessage } from "../model/response/to-assistant-message.ts";
import { type AlternativeModel, requestWithFallbacks, switchModel } from "../model/retry/fallback-models.ts";
import type { Tool } from "../tools/tool.ts";
import { initialUsage, type Usage } from "../usage/token-usage.ts";
import { TurnUsage } from "../usage/turn-usage.ts";
import { offerTools, selectTools } from "./offer-tools.ts";
import { type Conversation, resolveStep, type StepOptions } from "./prepare-step.ts";

export interface TurnOptions extends StepOptions {
  readonly tools: readonly Tool[];
  readonly fallbacks: readonly AlternativeModel[];
  readonly contextWindow: ContextWindowSettings;
  readonly budget?: Budget | undefined;
  /** Set if the final answer must match a schema. */
  readonly final?: StructuredOutput | undefined;
  /** True if this turn continues the current task even though the last message is not a tool result. */
  readonly continuesTask?: boolean;
}

/** The state update that a model turn produces. */
export interface ModelTurn<Output = unknown> {
  readonly messages: AgentMessage;
  /** The total usage of all requests. */
  readonly usage: Usage;
  /** The parsed final answer, if an output schema is set. */
  readonly output?: Output;
}

/** Sends the conversation, followed by messages that are not stored in it. */
type CallModel = (extra: readonly AgentMessage[], stream: AssistantMessageStream) => Promise<ModelResponse>;

/** The number of attempts that the model gets to produce valid structured output. */
const maxOutputAttempts = 3;
/** How many times a provider may pause one turn. */
const maxPauses = 20;

/**
 * Calls the model with the conversation and returns the state update. Model errors propagate.
 *
 * @throws `BudgetExceeded` before a call that would exceed the budget.
 * @throws `InvalidArgument` if the structured output is still invalid after the last attempt.
 */
export async function runModelTurn(
  options: TurnOptions,
  state: Conversation,
  context: NodeContext,
): Promise<ModelTurn> {
  const { final, fallbacks, contextWindow } = options;
  // A reminder to staff needs no model call.
  const last = state.messages.at(-1);
  if (last && onlyRepeatsCalls(last)) return { messages: last, usage: initialUsage(context) };
  const continuesTask = options.continuesTask || state.messages.at(-1)?.role === "tool";
  const usage = new TurnUsage(context, state.usage, options.budget, continuesTask);
  const { target, system, messages } = await resolveStep(options, state, context);
  const tools = selectTools(options.tools, target.settings);
  const offered = { ...(await offerTools(tools, target.settings ?? {}, context)), ...(await final?.format) };

  let stepDetails: StepDetails | undefined;
  const send = async (first: ModelRequestOptions, request: ModelRequest, stream: AssistantMessageStream) => {
    await usage.checkBudget(first.price);
    const others = fallbacks.map((fallback) => switchModel(first, fallback));
    const response = await usage.send({
      request,
      models: [first, ...others],
      signal: context.signal,
      send: () => requestWithFallbacks([first, ...others], request, stream, context),
      usageOf: ({ usage }) => usage,
    });
    usage.record(stream.id, response.usage, response.result.usage);
    if (requestedChatDetails(context)?.steps) stepDetails = addToStep(stepDetails, response, first, context);
    return response;
  };
  const window = new ContextWindow(
    contextWindow,
    { system, messages, tools: offered.tools, modelId: target.model.modelId },
    context,
    async (prompt) => {
      const model = contextWindow.summarize?.llm;
      const summarizer = { ...(model ? switchModel(target, model) : target), quiet: true, omitSpanContent: true };
      const { message } = await send(
        summarizer,
        { prompt },
        new AssistantMessageStream(`${context.taskId}/summary`, context),
      );
      return textOf(message);
    },
  );
  const callModel: CallModel = (extra, stream) =>
    window.send(extra, (prompt) =>
      send(target, { prompt, ...offered, isCorrection: extra.some(({ role }) => role === "user") }, stream),
    );

  const { message, ...output } = await requestValidMessage(callModel, final, tools, context);
  let response = window.annotate(markInactiveTools(message, options.tools, tools));
  if (stepDetails) response = { ...response, stepDetails };
  if (
    context.ns === "" &&
    state.messages.some(({ unfinishedCalls }) => unfinishedCalls) &&
    mayEndTurn(response, options.tools)
  )
    response = repeatStaffRequests(state.messages, response);
  return { messages: response, usage: usage.total, ...output };
}

/** A step may take several requests, such as a summary or a correction. */
function addToStep(
  step: StepDetails | undefined,
  { result }: ModelResponse,
  { model }: ModelRequestOptions,
  { ports }: NodeContext,
): StepDetails {
  const usage = toStepUsage(result.usage);
  return {
    usage: step ? addCounts(step.usage, usage) : usage,
    finishReason: result.finishReason.unified,
    modelId: result.response?.modelId ?? model.modelId,
    atMs: ports.clock.wallMs(),
  };
}

/** Whether the response is the last one, or may pause for an approval, which can take arbitrarily long. */
function mayEndTurn(response: AgentMessage, tools: readonly Tool[]): boolean {
  const calls = getToolCalls(response);
  return (
    calls.length === 0 ||
    tools.some(({ name, approval }) => approval && calls.some(({ toolName }) => toolName === name))
  );
}

/** Asks again while the final answer does not match the output schema. Invalid answers are not stored. */
async function requestValidMessage(
  callModel: CallModel,
  final: StructuredOutput | undefined,
  tools: readonly Tool[],
  context: NodeContext,
): Promise<{ readonly message: AssistantMessage; readonly output?: unknown }> {
  let correction: readonly AgentMessage[] = [];
  for (let attempt = 1; ; attempt++) {
    const stream = new AssistantMessageStream(attempt === 1 ? context.taskId : `${context.taskId}/${attempt}`, context);
    const message = await requestWholeMessage(callModel, correction, tools, stream);
    if (!final || getToolCalls(message).length > 0) return { message };
    const read = await final.read(textOf(message));
    // If the model's output looks like an overwrite marker, wrap it so that it is stored literally.
    if ("value" in read) return { message, output: isOverwrite(read.value) ? new Overwrite(read.value) : read.value };
    stream.retract();
    if (attempt >= maxOutputAttempts) {
      const { finishReason } = message;
      const text = `The model's final answer did not match the output schema after ${attempt} attempts: ${read.problem}`;
      throw new AgentmaticError("InvalidArgument", text, {
        details: { field: "output", ...(finishReason && { finishReason }) },
      });
    }
    correction = [message, await buildCorrectionMessage(read.problem, final)];
  }
}

/** A provider may pause a long turn of its own tool calls, or defer their results. Sending the partial message back continues it. */
async function requestWholeMessage(
  callModel: CallModel,
  extra: readonly AgentMessage[],
  tools: readonly Tool[],
  stream: AssistantMessageStream,
): Promise<AssistantMessage> {
  let partial: AssistantMessage | undefined;
  for (let pauses = 0; pauses <= maxPauses; pauses++) {
    const { message, result }: ModelResponse = await callModel(partial ? [...extra, partial] : extra, stream);
    partial = partial ? joinMessages(partial, message) : message;
    const isPaused = result.finishReason.raw === "pause_turn" || awaitsDeferredResult(partial, tools);
    if (!isPaused || getToolCalls(message).length > 0) return partial;
  }
  stream.retract();
  throw new AgentmaticError(
    "StepLimit",
    `The model provider paused one turn more than ${maxPauses} times. Limit the use of provider tools, or split the task.`,
  );
}

function awaitsDeferredResult({ content }: AssistantMessage, tools: readonly Tool[]): boolean {
  return content.some(
    (part) =>
      part.type === "tool-call" &&
      tools.some(({ name, defersResults }) => defersResults && name === part.toolName) &&
      !content.some((other) => other.type === "tool-result" && other.toolCallId === part.toolCallId),
  );
}

function joinMessages(first: AssistantMessage, second: AssistantMessage): AssistantMessage {
  const sources = [...(first.sources ?? []), ...(second.sources ?? [])];
  return { ...second, content: [...first.content, ...second.content], ...(sources.length > 0 && { sources }) };
}

/** Asks the model to fix its output. The schema is repeated because not every provider shows it to the model. */
async function buildCorrectionMessage(problem: string, { format }: StructuredOutput): Promise<AgentMessage> {
  const { responseFormat } = await format;
  const schema = JSON.stringify(responseFormat?.type === "json" ? responseFormat.schema : {});
  const text = `Your answer does not match the required format: ${problem}. Answer again with only JSON that matches this schema: ${schema}`;
  return userMessage(text);
}

/** A model can call a tool that it remembers from an earlier step, so hiding a tool is not enough to disable it. */
function markInactiveTools(message: AssistantMessage, all: readonly Tool[], active: readonly Tool[]): AssistantMessage {
  if (active.length === all.length) return message;
  const inactiveTools = getToolCalls(message)
    .map(({ toolName }) => toolName)
    .filter((called) => !active.some(({ name }) => name === called));
  return inactiveTools.length === 0 ? message : { ...message, inactiveTools };
}
