/** Translates the body of a LangGraph run into a request to the runs API. */

import { toResumeValues } from "../../../engine/records/requests/resume-values.ts";
import { invalid } from "../../../errors.ts";
import type { EncodedRun, SubmitRequest } from "../../../run/api/runs-api.ts";
import { checkEndUserGraph } from "../../../run/auth/check-end-user-graph.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import type { ResumeSettings, RunSettings } from "../../../run/request/run-settings.ts";
import { whenBusyNames } from "../../../run/runner-interface.ts";
import { ttlKey } from "../../../run/store/thread-record.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { type Assistant, requireGraph } from "../assistants/assistant-records.ts";
import { fromClientInput, fromClientValues } from "../graphs/message-conversion.ts";
import type { ServedGraph } from "../graphs/served-graph-inspector.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { allowAll, withAuthUser } from "../request/authorizer.ts";
import { RequestFields } from "../request/request-fields.ts";
import { toHostedModes } from "../request/stream-modes.ts";
import { detailsKey, type RunDetails } from "../runs/run-views.ts";
import { regenerateKey } from "../threads/stopped-answers.ts";

export interface RunDraft {
  readonly assistant: Assistant;
  readonly fields: RequestFields;
  readonly metadata: JsonObject;
  /** The stream modes that a client gets if it joins the run without naming any. */
  readonly streamModes: readonly string[];
  /** The stream modes that the worker emits, which may be more than `streamModes`. */
  readonly recordedModes: readonly string[];
  /** The ID as the client knows it. Absent for a cron. */
  readonly runId?: string;
  readonly threadMetadata?: JsonObject | undefined;
  readonly ordinal?: number;
  readonly isThreadBusy?: boolean;
  /** Child runs count as running work, behind which the default strategy queues. */
  readonly isAwaitingChildren?: boolean;
}

/** The worker reads a hosted graph's options from these context keys, including who the user is. */
const reservedContextKeys = ["langgraph", "__langgraph__"];

export function toSubmitRequest(call: ApiCall, draft: RunDraft): SubmitRequest {
  const { assistant, fields, metadata, streamModes, ordinal } = draft;
  const graph = requireGraph(call, assistant.graph_id);
  if (isEndUser(call)) checkEndUserGraph(graph.plan.name, graph.plan);
  const config = mergeConfigs(new RequestFields(assistant.config, "config"), fields.nested("config"));
  const checkpoint = fields.nested("checkpoint");
  const strategies = whenBusyNames.filter((name) => name !== "steer");
  const strategy = fields.oneOf("multitask_strategy", strategies) ?? "enqueue";
  const subgraphs = fields.boolean("stream_subgraphs") ?? false;
  const details: RunDetails = omitUndefined({
    assistantId: assistant.assistant_id,
    strategy,
    streamModes,
    subgraphs,
    ordinal,
    wasQueued: (draft.isThreadBusy && strategy === "enqueue") || undefined,
    isAnswer: fields.object("command")?.resume !== undefined || undefined,
  });
  const breakpoints = (name: string) => {
    const nodes = fields.strings(name);
    return nodes?.includes("*") && !graph.plan.hosted ? [...graph.plan.nodes.keys()] : nodes;
  };
  const input = fields.object("command") ? undefined : fields.value("input");
  const withoutDefaults = { ...draft, threadMetadata: {}, assistant: { ...assistant, context: {}, metadata: {} } };
  const settings: ResumeSettings = omitUndefined({
    contextOverrides:
      input === undefined && draft.runId
        ? buildContext(call, graph, withoutDefaults, fields.nested("config"))
        : undefined,
    context: buildContext(call, graph, draft, config),
    interruptBefore: breakpoints("interrupt_before"),
    interruptAfter: breakpoints("interrupt_after"),
    keepStoppedText: call.keepStoppedText ? ("all" as const) : undefined,
    maxConcurrency: config.integer("max_concurrency", 1),
    subgraphs,
  });
  // Clients see a waiting thread as busy, so a run that asks for the queue also waits for that. A hosted graph has no waits,
  // so `hold` and `enqueue` mean the same for it, and `hold` is admitted with fewer reads. An answer is never held.
  const mayBeHeld =
    !details.isAnswer &&
    (fields.string("multitask_strategy") || draft.isAwaitingChildren || (graph.plan.hosted && input !== undefined));
  return omitUndefined({
    graph: assistant.graph_id,
    input: input === undefined ? undefined : fromClientInput(graph, input),
    encoded: input === undefined ? encodeCommand(call, graph, fields.nested("command")) : undefined,
    checkpointId:
      (input === undefined ? checkpoint.nested("checkpoint_map").string(regenerateKey) : undefined) ??
      checkpoint.nested("checkpoint_map").string("") ??
      checkpoint.string("checkpoint_id") ??
      fields.string("checkpoint_id") ??
      config.nested("configurable").string("checkpoint_id"),
    whenBusy: strategy === "enqueue" && mayBeHeld ? "hold" : strategy,
    maxSteps: config.integer("recursion_limit", 1) ?? config.integer("recursionLimit", 1),
    webhook: fields.string("webhook"),
    context: call.context,
    metadata: { ...metadata, [detailsKey]: details },
    settings,
  });
}

/** Without `auth`, every client is trusted. With it, only users with the permission `staff` give staff approvals. */
export function isEndUser({ auth: { user } }: ApiCall): boolean {
  return user !== undefined && !(Array.isArray(user.permissions) && user.permissions.includes("staff"));
}

function mergeConfigs(defaults: RequestFields, overrides: RequestFields): RequestFields {
  const configurable = { ...defaults.object("configurable"), ...overrides.object("configurable") };
  return new RequestFields({ ...defaults.json, ...overrides.json, configurable }, "config");
}

function buildContext(
  { auth }: ApiCall,
  graph: ServedGraph,
  draft: RunDraft,
  config: RequestFields,
): RunSettings["context"] {
  const { assistant, fields, metadata, recordedModes, runId } = draft;
  const context = { ...assistant.context, ...fields.object("context") };
  const {
    thread_id: _thread,
    checkpoint_id: _checkpoint,
    run_id: _run,
    ...configurable
  } = config.object("configurable") ?? {};
  if (!graph.plan.hosted) return withAuthUser(auth, { ...configurable, ...context });
  for (const key of reservedContextKeys)
    if (key in context) throw invalid(`context.${key}`, "is reserved; choose another name");
  const ids = omitUndefined({ assistant_id: assistant.assistant_id, graph_id: assistant.graph_id, run_id: runId });
  const { [ttlKey]: _ttl, ...threadMetadata } = draft.threadMetadata ?? {};
  const checkpoint_map = fields.nested("checkpoint").object("checkpoint_map");
  const options = omitUndefined({
    configurable: omitUndefined({ ...withAuthUser(auth, configurable), ...ids, checkpoint_map }),
    metadata: withAuthUser(allowAll, {
      ...assistant.metadata,
      ...threadMetadata,
      ...config.object("metadata"),
      ...metadata,
      ...ids,
    }),
    tags: config.strings("tags"),
    compactProtocol: recordedModes.includes("protocol") || undefined,
    runName: config.string("run_name"),
    streamModes: toHostedModes(recordedModes, fields.boolean("stream_subgraphs") ?? false),
  });
  return { ...withAuthUser(allowAll, context), __langgraph__: options };
}

/** An empty command continues from the checkpoint, like a null input. */
function encodeCommand(call: ApiCall, graph: ServedGraph, command: RequestFields): EncodedRun {
  const [resume, update] = ["resume", "update"].map((name) => command.value(name));
  const request = omitUndefined({
    answers: resume === undefined ? { kind: "none" } : toResumeValues(resume),
    isEndUser: isEndUser(call) || undefined,
    update: update === undefined ? undefined : fromClientValues(graph, update),
    goto: readGoto(graph, command),
  });
  return { kind: "resume", input: encodeValue(request, "command") };
}

export function readGoto(graph: ServedGraph, command: RequestFields): Json[] | undefined {
  const goto = command.value("goto");
  return goto === undefined
    ? undefined
    : (Array.isArray(goto) ? goto : [goto]).map((target) => toTarget(graph, target));
}

function toTarget(graph: ServedGraph, target: Json): Json {
  if (typeof target === "string") return target;
  const send = new RequestFields(target, "command.goto");
  return {
    node: send.requiredString("node"),
    args: fromClientValues(graph, send.value("input") ?? send.value("args") ?? null),
  };
}
