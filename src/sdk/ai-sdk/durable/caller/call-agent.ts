/** Implements `generate` and `stream` as runs of a durable agent's graph. */

import { currentContextOrNone } from "../../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, invalid } from "../../../../errors.ts";
import { systemPorts } from "../../../../ports.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { encodeValue } from "../../../../storage/checkpoint/codec/state-codec.ts";
import type { InvokeConfig } from "../../../state-graph/config/invoke-config.ts";
import { independentRunIdError } from "../../../state-graph/config/nested-invoke-config.ts";
import type { CallRequest, RecordedPart } from "../agent-state.ts";
import { type CallEvent, type CallResult, callCallbacks, callEventType, localCallers } from "../call-protocol.ts";
import { checkSettings, unsupportedSetting } from "../check-settings.ts";
import type { Fields } from "../fields.ts";
import { type AiSdk, loadAiSdk } from "../load-ai-sdk.ts";
import { isCallbackName } from "../recording/wrap-callbacks.ts";
import { joinResult, lacksResultParts } from "../result-parts.ts";
import { fromStored, toStored } from "../stored-values.ts";
import { CallFollower } from "./call-follower.ts";
import type { CallTarget } from "./call-target.ts";
import { createStreamResult } from "./create-stream-result.ts";
import { probeSdk } from "./probe-sdk.ts";
import { streamingContexts } from "./streaming-contexts.ts";
import { type Call, type Submission, toSubmission } from "./submit-call.ts";

export async function callAgent(target: CallTarget, mode: CallRequest["mode"], given: Fields): Promise<unknown> {
  const { parameters, functions, config } = splitParameters(given);
  const call = { mode, parameters, callbacks: Object.keys(functions), config };
  const context = currentContextOrNone();
  if (context && mode !== "generate") streamingContexts.add(context);
  if (target.location === "memory") {
    const submission = toUnstoredSubmission(call);
    // A subgraph starts at once, because a replay identifies it by the order of its caller's calls.
    const started = submission.input.call.caller ? undefined : target.graph.invoke(submission.input as never, config);
    started?.catch(() => undefined);
    return await runCall(target, submission, functions, await loadAiSdk(), started);
  }
  if ("id" in config) throw independentRunIdError();
  const sdk = await loadAiSdk();
  if (target.location === "remote" && functions.experimental_transform)
    throw unsupportedSetting(
      "experimental_transform",
      "a function cannot be sent to a worker. Pipe result.stream through it",
    );
  const user = config.user ?? (await target.user?.(parameters.options as never));
  const owned = user === undefined ? call : { ...call, config: { ...config, user } };
  return await runCall(target, await toSubmission(target, owned, sdk), functions, sdk);
}

async function runCall(
  target: CallTarget,
  { input, config }: Submission,
  functions: Fields,
  sdk: AiSdk,
  started?: Promise<unknown>,
): Promise<unknown> {
  const internals = await probeSdk(sdk);
  const { settings } = target;
  const { mode, caller } = input.call;
  const follower = new CallFollower(functions, { ...internals, settings }, config);
  // A call that repeats a `runId` reads the stored result, and leaves the events to the call that started the run.
  if (caller && target.location !== "remote" && !localCallers.has(caller.id)) localCallers.set(caller.id, follower);
  const run =
    target.location === "remote"
      ? followRemoteRun(target, input, config, follower, sdk)
      : (started ?? target.graph.invoke(input as never, config));
  const result = run
    .then((state) => follower.succeed(() => adaptToSteering(readResult(state as Fields, sdk), mode, config)))
    .catch((thrown: unknown) => follower.fail(unwrapConflict(thrown), config.signal))
    .finally(() => caller && localCallers.get(caller.id) === follower && localCallers.delete(caller.id));
  if (mode === "generate") return await result;
  // A call that is refused rejects here, as the SDK's does for invalid options.
  await Promise.race([follower.started, config.signal?.aborted ? result.catch(() => undefined) : result]);
  const tools = follower.tools ?? settings?.tools;
  return createStreamResult({ log: follower.log, result, fields: internals.resultFields, tools, settings }, sdk);
}

/** Whatever the SDK does not know is an option of the run, and the graph rejects unknown ones. */
function splitParameters(given: Fields): { parameters: Fields; functions: Fields; config: InvokeConfig } {
  if (!isObject(given) || (given.prompt == null) === (given.messages == null))
    throw invalid("prompt", "or messages must be set, but not both");
  checkSettings(given);
  const { prompt, messages, options, timeout, abortSignal, ...rest } = given;
  if ("onWait" in rest) throw unsupportedSetting("onWait", "the SDK's result cannot describe a wait. Use agent.graph");
  const { functions = [], config = [] } = Object.groupBy(
    Object.entries(rest).filter(([, value]) => value !== undefined),
    ([name]) => (isCallbackName(name) || name === "experimental_transform" ? "functions" : "config"),
  );
  for (const [name] of functions)
    if (isCallbackName(name) && !callCallbacks.has(name))
      throw unsupportedSetting(name, "a single call could miss its events. Set it on the agent, or read result.stream");
  if (rest.whenBusy === "steer" && functions[0])
    throw unsupportedSetting(
      functions[0][0],
      'with whenBusy: "steer", another call may take the message. Set it on the agent',
    );
  const parameters = Object.entries({ prompt, messages, options, timeout }).filter(([, value]) => value !== undefined);
  // A function or a client in the options would silently be missing from their stored form.
  encodeValue(options, "options");
  return {
    parameters: Object.fromEntries(parameters),
    functions: Object.fromEntries(functions),
    config: { ...Object.fromEntries(config), ...(abortSignal instanceof AbortSignal && { signal: abortSignal }) },
  };
}

/** Without a store, a call inside a node runs as a subgraph, whose input must be the same in a replay. */
function toUnstoredSubmission({ mode, parameters, callbacks, config }: Call): Submission {
  const call = { mode, parameters: toStored(parameters) };
  if (config.threadId !== undefined || !currentContextOrNone())
    return { input: { call: { ...call, caller: { id: systemPorts.ids.next(), callbacks } } }, config };
  if (callbacks[0]) throw unsupportedSetting(callbacks[0], "this call runs as a subgraph. Set it on the agent");
  return { input: { call }, config };
}

/** The engine wraps what a node throws, but a second answer to an approval is the caller's mistake. */
function unwrapConflict(thrown: unknown): unknown {
  const cause = AgentmaticError.is(thrown, "NodeFailed") ? thrown.cause : undefined;
  // A cause from another process has no details.
  if (!AgentmaticError.is(cause, "Conflict") || !cause.message.startsWith("messages:")) return thrown;
  return new AgentmaticError("Conflict", cause.message, { details: { field: "messages" }, cause });
}

/** A call that repeats its `runId` gets no updates from before the run's last pause, and none at all if they are too large. */
async function followRemoteRun(...args: Parameters<typeof readRemoteUpdates>): Promise<Fields> {
  const [{ graph }, input, config] = args;
  if (config.runId === undefined) return await readRemoteUpdates(...args);
  try {
    const state = await readRemoteUpdates(...args);
    if (!lacksResultParts(state.result, state.stepRecords as RecordedPart[])) return state;
  } catch (thrown) {
    if (!AgentmaticError.is(thrown, "Unavailable") || thrown.details.reason !== "events-missed") throw thrown;
  }
  return (await graph.invoke(input as never, config)) as Fields;
}

async function readRemoteUpdates(
  { graph }: CallTarget,
  input: { readonly call: CallRequest },
  config: InvokeConfig,
  follower: CallFollower,
  sdk: AiSdk,
): Promise<Fields> {
  const state: Record<string, unknown> = {};
  const parts: RecordedPart[] = [];
  for await (const chunk of graph.stream(input as never, { ...config, streamMode: ["custom", "updates"] })) {
    const [kind, data] = chunk as [string, unknown];
    if (kind === "updates" && isObject(data)) {
      const update = (data.agent ?? data) as Fields;
      const records = (Array.isArray(update.stepRecords) ? update.stepRecords : []) as RecordedPart[];
      parts.push(...records.filter(({ partNumber }) => partNumber !== undefined));
      Object.assign(state, update);
    } else if (
      kind === "custom" &&
      isObject(data) &&
      data.type === callEventType &&
      data.callerId === input.call.caller?.id
    )
      follower.receive(fromStored(data.event, sdk) as CallEvent);
  }
  return { ...state, stepRecords: parts };
}

/** The result may be that of the call that has taken this one's message, with other callbacks and another mode. */
function adaptToSteering(result: CallResult, mode: CallRequest["mode"], { whenBusy }: InvokeConfig): CallResult {
  if (whenBusy !== "steer") return result;
  return { ...result, callbackKeys: [], initialParts: mode === "stream" ? [{ type: "start" }] : [] };
}

function readResult({ result, stepRecords }: Fields, sdk: AiSdk): CallResult {
  if (result) return fromStored(joinResult(result, stepRecords as RecordedPart[] | undefined), sdk) as CallResult;
  const text =
    "A tool has paused the run with an interrupt, which the AI SDK's result cannot describe. Answer it with agent.graph.invoke(new Command({ resume }), { threadId }).";
  throw new AgentmaticError("FailedPrecondition", text, {
    details: { reason: "interrupted" },
  });
}
