/**
 * Stores the settings that `prepareCall` and `prepareStep` change. A replay calls the function again only if it needs a setting that
 * could not be stored, and takes only those settings from the new result. The function's own durable calls are replayed then.
 */
import type { TaskContext } from "../../../../engine/calls/task-context.ts";
import { describeTask, type RepeatableTask } from "../../../../engine/calls/tasks/repeat-task.ts";
import type { NodeContext } from "../../../../engine/graph/nodes/node-context.ts";
import { isPlainObject } from "../../../../run/request/field-validators.ts";
import { type Fields, hasSameEntries } from "../fields.ts";
import { mapValues, toComparable, toStored } from "../stored-values.ts";
import { type CallRecorder, settle, unwrap } from "./call-recorder.ts";

export type Prepare = (given: Fields) => Fields | undefined | PromiseLike<Fields | undefined>;

type MessageOrRange = object | [start: number, end: number];

interface StoredOverrides {
  readonly stored: Fields;
  readonly isComplete: boolean;
  readonly toolNames?: readonly string[];
  /** Replaces `stored.messages`. A pair is the start and end of a range in the messages that `prepareStep` got. */
  readonly messageRanges?: readonly MessageOrRange[];
  /** Present unless `isComplete`, from release 0.9 on. */
  readonly task?: RepeatableTask;
  /** Present if the missing settings matter only to the step's request. It names the model, if that is one of them. */
  readonly request?: { readonly model?: ModelName };
}

interface ModelName {
  readonly provider: string;
  readonly modelId: string;
}

/** Any other setting may hold code or credentials. */
const dataSettings: ReadonlySet<string> = new Set([
  ...["instructions", "system", "allowSystemInMessages", "include", "maxRetries", "timeout"],
  ...["activeTools", "toolChoice", "toolOrder", "toolCallConcurrency", "maxOutputTokens", "stopSequences"],
  ...["temperature", "topP", "topK", "presencePenalty", "frequencyPenalty", "seed", "reasoning"],
]);
/** The SDK carries none of these over to the next step. */
const requestSettings: ReadonlySet<string> = new Set(["model", "providerOptions"]);
/** Every step may rewrite the whole conversation, so changes above this length of JSON are stored only if the previous step had none. */
const maxUsualMessagesChars = 100_000;
const maxStoredMessagesChars = 4_000_000;

/** The calls whose latest `prepareStep` has made a large change. */
const rewritingCalls: WeakSet<CallRecorder> = new WeakSet();
const modelStandIns: WeakSet<object> = new WeakSet();

export function recordPrepareStep(prepare: Prepare, options: Fields, recorder: CallRecorder): Promise<Fields> {
  const given = options.messages as readonly object[];
  let keys: string[] = [];
  const run = async () => {
    // The function may change the messages in place.
    keys = given.map(keyOfMessage);
    return (await prepare(options)) ?? {};
  };
  const select = ({ messages, model, ...others }: Fields): StoredOverrides => {
    const rest = model == null || model === options.model ? others : { ...others, model };
    const messageRanges = Array.isArray(messages) ? toMessageRanges(messages, keys) : undefined;
    const stored = toStoredOverrides(rest);
    if (!admitMessages(messageRanges, recorder)) return { ...stored, isComplete: false };
    return { ...stored, ...(messageRanges && { messageRanges }), ...describeRequest(rest, recorder) };
  };
  return recordOverrides("prepareStep", run, recorder, select, given);
}

/** Whether the model only names the one that has given a stored response. */
export function isModelStandIn(model: object): boolean {
  return modelStandIns.has(model);
}

/** Returns all settings of the call. */
export async function recordPrepareCall(prepare: Prepare, given: Fields, recorder: CallRecorder): Promise<Fields> {
  const listChanges = async () => {
    const checks = mapValues(given, watchSetting);
    const prepared = (await prepare(given)) ?? given;
    const changed = Object.keys({ ...checks, ...prepared }).filter((name) => !checks[name]?.(prepared[name]));
    return Object.fromEntries(changed.map((name) => [name, prepared[name]]));
  };
  const changes = await recordOverrides("prepareCall", listChanges, recorder);
  return { ...given, ...changes };
}

async function recordOverrides(
  name: string,
  run: () => Promise<Fields>,
  recorder: CallRecorder,
  select = toStoredOverrides,
  givenMessages: readonly object[] = [],
): Promise<Fields> {
  const selectWithTask = (overrides: Fields, context: NodeContext): StoredOverrides => {
    const selected = select(overrides);
    if (selected.isComplete) return selected;
    return { ...selected, task: describeTask((context as TaskContext).taskAttempt, recorder.isAgent) };
  };
  const outcome = await recorder.attempt(name, "", run, { select: selectWithTask, failsCall: true });
  if (!outcome.isReplayed) return unwrap(outcome);
  const record = unwrap<unknown>(outcome) as StoredOverrides;
  const { stored: settings, isComplete, toolNames = [], messageRanges, task, request } = record;
  const messages = messageRanges?.flatMap((each) => (Array.isArray(each) ? givenMessages.slice(...each) : each));
  const stored = messages ? { ...settings, messages } : settings;
  if (isComplete) return stored;
  if (request && recorder.hasStoredResponse())
    return request.model ? { ...stored, model: createModelStandIn(request.model, recorder) } : stored;
  const repeat = (context: NodeContext) => (task ? (context as TaskContext).repeatTask(task, run) : run());
  const again = unwrap(await settle(repeat, recorder.context).catch((thrown) => recorder.halt(thrown)));
  const missing = "tools" in again && toolNames.find((tool) => !Object.hasOwn(again.tools ?? {}, tool));
  if (missing) return await recorder.halt(recorder.divergenceError(`${name} no longer returns the tool "${missing}"`));
  return { ...Object.fromEntries(Object.entries(again).filter(([setting]) => !dataSettings.has(setting))), ...stored };
}

function toStoredOverrides(overrides: Fields): StoredOverrides {
  const stored = Object.entries(overrides).filter(([name, value]) => isStorable(name, value));
  return {
    stored: Object.fromEntries(stored),
    isComplete: stored.length === Object.keys(overrides).length,
    ...(overrides.tools != null && { toolNames: Object.keys(overrides.tools) }),
  };
}

function admitMessages(changes: readonly MessageOrRange[] = [], recorder: CallRecorder): boolean {
  const chars = JSON.stringify(changes).length;
  const followsLargeChange = rewritingCalls.delete(recorder);
  if (chars > maxUsualMessagesChars) rewritingCalls.add(recorder);
  return chars <= (followsLargeChange ? maxUsualMessagesChars : maxStoredMessagesChars);
}

function describeRequest(overrides: Fields, { options }: CallRecorder): Pick<StoredOverrides, "request"> {
  const missing = Object.keys(overrides).filter((name) => !isStorable(name, overrides[name]));
  if (missing.length === 0 || !missing.every((name) => requestSettings.has(name))) return {};
  if (!missing.includes("model")) return { request: {} };
  const { provider, modelId } = overrides.model as ModelName;
  // A stand-in would lack the `price` of the agent's own model.
  return overrides.model === options.ownModel ? {} : { request: { model: { provider, modelId } } };
}

function createModelStandIn(name: ModelName, recorder: CallRecorder): object {
  const refuse = () => recorder.halt(recorder.divergenceError("its stored response is requested again"));
  const model = {
    ...name,
    specificationVersion: "v4",
    supportedUrls: { "*/*": [/^/] },
    doGenerate: refuse,
    doStream: refuse,
  };
  modelStandIns.add(model);
  return model;
}

/** A replay has the given messages, so only those that are new or changed need to be stored. */
function toMessageRanges(messages: readonly object[], givenKeys: readonly string[]): MessageOrRange[] {
  const positions = new Map(givenKeys.map((key, position) => [key, position]));
  const ranges: MessageOrRange[] = [];
  for (const message of messages) {
    const [key, last] = [keyOfMessage(message), ranges.at(-1)];
    const position = positions.get(key);
    if (Array.isArray(last) && givenKeys[last[1]] === key) last[1]++;
    else ranges.push(position === undefined ? message : [position, position + 1]);
  }
  return ranges;
}

function keyOfMessage(message: object): string {
  return toComparable(toStored(message));
}

function isStorable(name: string, value: unknown): boolean {
  if (value === undefined || dataSettings.has(name)) return true;
  if (name === "model") return typeof value === "string";
  return (name === "messages" || name === "prompt") && JSON.stringify(value).length <= maxUsualMessagesChars;
}

/** Returns a function that checks whether a setting is still as it is now. `prepareCall` may change its argument in place. */
function watchSetting(value: unknown): (later: unknown) => boolean {
  const copies = new Map<object, Fields>();
  const copy = (item: unknown) => {
    if (!(isPlainObject(item) || Array.isArray(item)) || copies.has(item)) return;
    copies.set(item, readDataProperties(item));
    Object.values(copies.get(item)!).forEach(copy);
  };
  copy(value);
  return (later) =>
    later === value && [...copies].every(([item, before]) => hasSameEntries(before, readDataProperties(item)));
}

/** Getters are not called, since those of schemas are expensive. */
function readDataProperties(object: object): Fields {
  return mapValues(Object.getOwnPropertyDescriptors(object), ({ value }) => value);
}
