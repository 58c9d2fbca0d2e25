import { fromErrorValue, invalid } from "../../../errors.ts";
import type { CheckpointRef, UpdateStateRequest } from "../../../run/api/runs-api.ts";
import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import type { Json, JsonObject } from "../../../run/request/json-types.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { omitUndefined } from "../../http/request-body.ts";
import { findRunnableAssistant } from "../assistants/assistant-records.ts";
import { fromClientValues } from "../graphs/message-conversion.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreDenied } from "../request/api-errors.ts";
import { withAuthUser } from "../request/authorizer.ts";
import { RequestFields } from "../request/request-fields.ts";
import { toPublicId } from "../request/zone-prefixed-ids.ts";
import { stateUpdateMetadata } from "../runs/run-views.ts";
import { graphOfThread } from "../thread-records/thread-access.ts";
import { readCheckpoint, toCheckpoint } from "../threads/state-views.ts";
import { readGoto } from "./to-submit-request.ts";

/** With `ifCheckpointId`, throws `ThreadBusy` unless that is still the current checkpoint. */
export async function updateState(
  call: ApiCall,
  thread: ThreadView,
  fields: RequestFields,
  ifCheckpointId?: string,
): Promise<object> {
  const graph = graphOfThread(call, thread);
  if (!graph) throw invalid("thread_id", "the thread has no graph. Start a run on it, or set metadata.graph_id.");
  const { checkpointId, ns } = readCheckpoint(fields);
  if (ns && !graph.plan.hosted)
    throw invalid("checkpoint.checkpoint_ns", "must be empty unless the graph is a LangGraph.js graph");
  const options = omitUndefined({
    checkpointNs: ns,
    configurable: withAuthUser(call.auth, await readAssistantConfigurable(call, thread)),
    hasDefaultConfig: true,
  });
  const command = fields.nested("command");
  const request = omitUndefined({
    threadId: thread.threadId,
    graph: graph.plan.name,
    values: fromClientValues(graph, command.value("update") ?? fields.value("values") ?? null),
    asNode: fields.string("as_node"),
    checkpointId,
    context: call.context,
    metadata: stateUpdateMetadata,
    settings: graph.plan.hosted && { context: { __langgraph__: options } },
  });
  const goto = readGoto(graph, command);
  const updated = await (goto || ifCheckpointId
    ? submitUpdate(call, request, { goto, ifCheckpointId })
    : call.runs.updateState(request));
  call.notifier.notify(thread.threadId);
  const written = ns ? await call.runs.getState({ threadId: thread.threadId, ns }) : updated;
  const checkpoint = toCheckpoint(toPublicId(call, thread.threadId), written.checkpointId, ns);
  return { checkpoint, configurable: checkpoint };
}

/** A graph factory gets it under the config of the thread's last run, if there is one. */
async function readAssistantConfigurable(
  call: ApiCall,
  { metadata: { assistant_id } }: ThreadView,
): Promise<JsonObject> {
  if (typeof assistant_id !== "string") return {};
  const assistant = await findRunnableAssistant(call, assistant_id).catch(ignoreDenied);
  const configurable = new RequestFields(assistant?.config ?? {}, "config").object("configurable") ?? {};
  return Object.fromEntries(Object.entries(configurable).filter(([key]) => !/^(thread_id$|checkpoint_)/.test(key)));
}

async function submitUpdate(
  { runs }: ApiCall,
  { values, asNode, ...request }: UpdateStateRequest & { readonly graph: string },
  extras: { readonly goto: readonly Json[] | undefined; readonly ifCheckpointId: string | undefined },
): Promise<CheckpointRef> {
  const input = encodeValue(omitUndefined({ kind: "update", values, asNode, ...extras }), "command");
  const { runId, threadId } = await runs.submit({ ...request, whenBusy: "reject", encoded: { kind: "update", input } });
  const { run } = await runs.wait(runId, { output: false });
  if (run.error) throw fromErrorValue(run.error);
  return { threadId, checkpointId: run.checkpointId! };
}
